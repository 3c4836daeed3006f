"""A shop with a JSON search API and HTML detail pages."""

from html import escape
from urllib.parse import unquote

from web import ADJECTIVES, NOT_FOUND, NOUNS, Request, Response, json_response, number, page, price, product_name

PRODUCTS = 125
PAGE_SIZE = 20
ID_FORMATS = ["P{}", "AB/{}", "R&D-{}", "kit {}", "größe-{}", "TP™{}", "C+{}#2"]
BRANDS = ["Acme™", "Black & Birch", "Søren", "Northway"]


def menu(section: int, noun: str) -> str:
    links = "".join(
        f'<li class="menu-item"><a class="menu-link" href="/catalog/category/{section}-{n}" '
        f'data-track="nav:{section}:{n}">{escape(label)} {noun}s</a></li>\n'
        for n, label in enumerate([*ADJECTIVES, "New", "Sale", "Popular", "Outlet", "Gift", "Classic", "All"])
    )
    return f'<li class="menu-section"><span class="name">{noun}s</span><ul class="submenu">\n{links}</ul></li>\n'


NAVIGATION = (
    f'<header><nav><ul class="menu">\n{"".join(menu(n, noun) for n, noun in enumerate(NOUNS))}</ul></nav></header>'
)


def detail(n: int) -> Response:
    brand = f'<dt>Brand</dt><dd class="brand">{escape(BRANDS[n % len(BRANDS)])}</dd>' if n % 6 else ""
    amount = f'<span class="price">${price(n):,.2f}</span>' if n % 17 else '<span class="call">Call for a price</span>'
    return page(
        "Product details",
        f"""{NAVIGATION}
<main id="product">
  <h1>Product details</h1>
  <p class="offer">{amount}</p>
  <dl><dt>SKU</dt><dd class="sku">SKU-{n:06}</dd>{brand}</dl>
  <p class="availability">
    {"In stock" if n % 5 else "Sold out"}
  </p>
</main>
<aside class="promotion">Gift cards from <span class="price">$10.00</span></aside>""",
    )


class Catalog:
    def __init__(self, scale: int) -> None:
        self.listing: list[tuple[str, int]] = []
        for n in range(1, PRODUCTS * scale + 1):
            self.listing.append((ID_FORMATS[n % len(ID_FORMATS)].format(n), n))
            if n % 25 == 0:  # An earlier hit again.
                self.listing.append(self.listing[-22])
            if n % 30 == 0:  # A second id for an earlier product.
                self.listing.append((f"old/{n - 11}", n - 11))
        self.products = dict(self.listing)

    def handle(self, request: Request) -> Response:
        if request.path == "/catalog/api/search":
            return self.search(number(request.query.get("page", "1")))
        directory, _, last = request.path.rpartition("/")
        if directory == "/catalog/product" and (n := self.products.get(unquote(last))):
            return detail(n)
        if directory == "/catalog/category":
            return page("Category", f'{NAVIGATION}<main id="results">Loading…</main>')
        return NOT_FOUND

    def search(self, wanted: int) -> Response:
        if wanted < 1:
            return json_response({"error": "page must be a positive integer"}, 400)
        start = min(wanted - 1, (len(self.listing) - 1) // PAGE_SIZE) * PAGE_SIZE
        hits = [{"id": key, "name": product_name(n)} for key, n in self.listing[start : start + PAGE_SIZE]]
        return json_response({"page": wanted, "hits": hits})
