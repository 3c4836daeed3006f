#!/usr/bin/env python3
"""The shop that tutorial.md crawls: `python3 shop.py PORT` serves it on 127.0.0.1.

It has 24 products on four catalogue pages, one broken link, and a cart that robots.txt forbids.
"""

import argparse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

WOODS = ["Oak", "Pine", "Birch", "Walnut"]
FURNITURE = {"desk": 1249, "chair": 89, "shelf": 159, "stool": 45, "bench": 210, "table": 640}


def page(title: str, body: str) -> str:
    return f"""<!doctype html>
<title>{title}</title>
<nav><a href="/">Shop</a> <a href="/cart">Cart</a></nav>
{body}
"""


def product(name: str, price: int, stock: int) -> str:
    return f"""<h1>{name}</h1>
<p class="price">${price:,.2f}</p>
<p class="stock">{stock} in stock</p>"""


def build() -> dict[str, str]:
    """Returns the body of each path."""
    site = {"/robots.txt": "User-agent: *\nDisallow: /cart\n", "/cart": page("Cart", "<p>Your cart is empty.</p>")}
    menu = ['<a href="/sale">Sale</a>']
    for number, wood in enumerate(WOODS):
        links = []
        for kind, price in FURNITURE.items():
            name, path = f"{wood} {kind}", f"/product/{wood.lower()}-{kind}"
            site[path] = page(name, product(name, price + 10 * number, price % 7 + number))
            links.append(f'<a href="{path}">{name}</a>')
        path = f"/catalogue/{wood.lower()}"
        site[path] = page(wood, "\n".join(links))
        menu.append(f'<a href="{path}">{wood}</a>')
    site["/"] = page("Shop", "\n".join(menu))
    return site


SITE = build()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = SITE.get(self.path, "Not found\n").encode()
        media_type = "text/html" if body.startswith(b"<") else "text/plain"
        self.send_response(200 if self.path in SITE else 404)
        self.send_header("Content-Type", f"{media_type}; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int)
    ThreadingHTTPServer(("127.0.0.1", parser.parse_args().port), Handler).serve_forever()
