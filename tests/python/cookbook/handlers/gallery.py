"""Product pages with images. An image is its format's signature and some filler, and cannot be decoded."""

from hashlib import shake_128
from html import escape
from urllib.parse import quote, unquote

from web import NOT_FOUND, Request, Response, page, product_name, redirect

PRODUCTS = {f"/gallery/product/{n}": n for n in range(1, 37)}
MEDIA = "/gallery/media/"
PLACEHOLDER = "placeholder.png"
MOVED, MOVED_TO = "moved/7.jpg", "7/main.jpg"
FORMATS = {"jpg": ("image/jpeg", b"\xff\xd8\xff\xe0"), "png": ("image/png", b"\x89PNG\r\n\x1a\n")}


def main_image(n: int) -> str:
    if n == 7:
        return MOVED
    return f"{n}/main.jpg" if n % 4 else PLACEHOLDER


def further_images(n: int) -> list[str]:
    names = [f"{n}/{name}" for name in ["side view.jpg", "détail.png", "back.jpg", "box&lid.jpg"][: n % 5]]
    return [*names, PLACEHOLDER] if n % 6 == 0 else names


IMAGES = {MOVED_TO, *(name for n in PRODUCTS.values() for name in [main_image(n), *further_images(n)])}


def image(name: str) -> Response:
    content_type, signature = FORMATS[name[-3:]]
    return Response(200, signature + shake_128(name.encode()).digest(600), content_type)


def product(n: int) -> Response:
    thumbnails = "".join(
        f'<li><img src="../media/{quote(name)}?v=3&amp;w=800" alt=""></li>' for name in further_images(n)
    )
    return page(
        product_name(n),
        f"""<header><a href="/gallery/">All products</a></header>
<main id="product">
  <h1>{escape(product_name(n))}</h1><p class="sku">G-{n:03}</p>
  <img class="main" src="{MEDIA}{quote(main_image(n))}" alt="">
  <ul class="more">{thumbnails}</ul>
</main>""",
    )


def handle(request: Request) -> Response:
    if request.path == "/gallery/":
        links = (
            f'<li><a class="product" href="{path}">{escape(product_name(n))}</a></li>\n' for path, n in PRODUCTS.items()
        )
        return page("Gallery", f"<main><ul>\n{''.join(links)}</ul></main>")
    if request.path in PRODUCTS:
        return product(PRODUCTS[request.path])
    name = unquote(request.path.removeprefix(MEDIA))
    if name == MOVED:
        return redirect(MEDIA + MOVED_TO)
    return image(name) if name in IMAGES else NOT_FOUND
