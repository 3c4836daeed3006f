#!/usr/bin/env python3
"""The shop that tutorial.md crawls: `python3 shop.py PORT` serves it on 127.0.0.1.

It has four catalogue pages, one broken link, and a cart that robots.txt forbids. It uses these files in the current directory:

- `stock.csv` has the products, and is read for each request. If it is missing at the start, it is created with 24 products.
- `redesign`, if it exists, changes the markup of the prices.
- `alerts.jsonl` gets the body of each POST to `/alerts`, so that the shop can stand in for a chat service.
"""

import argparse
import csv
from html import escape
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

STOCK = Path("stock.csv")
REDESIGN = Path("redesign")
ALERTS = Path("alerts.jsonl")
WOODS = ["Oak", "Pine", "Birch", "Walnut"]
# The price and the stock of each kind in oak.
FURNITURE = {"desk": (349, 3), "chair": (89, 0), "shelf": (159, 5), "stool": (45, 8), "bench": (210, 2), "table": (640, 1)}


def create_stock() -> None:
    rows = [
        f"{wood[0]}{100 + position},{wood} {kind},{price + 10 * number},{stock + number}\n"
        for number, wood in enumerate(WOODS)
        for position, (kind, (price, stock)) in enumerate(FURNITURE.items(), 1)
    ]
    STOCK.write_text("sku,name,price,stock\n" + "".join(rows))


def read_stock() -> list[dict[str, str]]:
    try:
        return list(csv.DictReader(STOCK.read_text().splitlines()))
    except FileNotFoundError:
        return []


def page(title: str, body: str) -> str:
    return f"""<!doctype html>
<title>{escape(title)}</title>
<nav><a href="/">Shop</a> <a href="/cart">Cart</a></nav>
<main>
{body}
</main>
"""


def link(path: str, text: str) -> str:
    return f'<a href="{escape(path)}">{escape(text)}</a>\n'


def describe(product: dict[str, str]) -> str:
    price_class = "amount" if REDESIGN.exists() else "price"
    stock = int(product["stock"])
    return f"""<h1>{escape(product["name"])}</h1>
<p class="{price_class}">€{float(product["price"]):,.2f}</p>
<p class="stock">{"In stock" if stock else "Out of stock"}</p>
<p>SKU: <span class="sku">{escape(product["sku"])}</span></p>
<p><span class="units">{stock}</span> in our warehouse</p>"""


def build() -> dict[str, str]:
    """Returns the body of each path."""
    site = {"/robots.txt": "User-agent: *\nDisallow: /cart\n", "/cart": page("Cart", "<p>Your cart is empty.</p>")}
    catalogues = dict.fromkeys(WOODS, "")
    for product in read_stock():
        name = product["name"]
        path, wood = f"/product/{name.lower().replace(' ', '-')}", name.split()[0]
        site[path] = page(name, describe(product))
        catalogues[wood] = catalogues.get(wood, "") + link(path, name)
    menu = link("/sale", "Sale")
    for wood, links in catalogues.items():
        path = f"/catalogue/{wood.lower()}"
        site[path] = page(wood, links)
        menu += link(path, wood)
    site["/"] = page("Shop", menu)
    return site


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.reply(build().get(self.path))

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path != "/alerts":
            return self.reply(None)
        with ALERTS.open("ab") as alerts:
            alerts.write(body + b"\n")
        self.reply("ok\n")

    def reply(self, text: str | None) -> None:
        """Sends the text, or 404 if there is none."""
        body = (text or "Not found\n").encode()
        media_type = "text/html" if body.startswith(b"<") else "text/plain"
        self.send_response(200 if text else 404)
        self.send_header("Content-Type", f"{media_type}; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("port", type=int)
    port = parser.parse_args().port
    if not STOCK.exists():
        create_stock()
    ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()
