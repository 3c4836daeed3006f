"""The Scrapy spiders of spiders.py as callbacks. `ported.py NAME BASE_URL` runs one, and prints its items.

Keys replace `is_new`, the login middleware replaces the members' state, and `download` replaces the pipeline.
"""

import json
import sys
from dataclasses import dataclass
from urllib.parse import quote

import dolomedes
from dolomedes import Request

QUERY = """query Products($first: Int!, $after: String) {
  products(first: $first, after: $after) {
    edges { node { id title price { amount } vendor { name } inStock } }
    pageInfo { hasNextPage endCursor }
  }
}"""
LOGIN = {
    "hosts": "127.0.0.1",
    "login": {"url": "/members/login", "fields": {"username": "reader"}, "password-env": "SHOP_PASSWORD", "success": {"css": "a.logout"}},
}


def amount(text):
    return float(text.lstrip("$€").replace(",", "")) if text else None


def catalog(page, number=1, previous=None):
    hits = page.json()["hits"]
    if hits == previous:  # The API repeats its last page.
        return
    yield page.follow(f"?page={number + 1}", catalog, carried={"number": number + 1, "previous": hits})
    for hit in hits:
        url = page.urljoin(f"/catalog/product/{quote(hit['id'], safe='')}")
        yield Request(url, parse_product, carried={"name": hit["name"]})


@dolomedes.rule(key="sku")
def parse_product(page, name):
    product = page.css("#product")
    yield {
        "sku": product.css(".sku::text").get(""),
        "name": name,
        "price": amount(product.css(".price::text").get()),
        "brand": product.css(".brand::text").get(),
        "availability": product.css(".availability::text").get("").strip(),
    }


def shopify(page, number=1):
    products = page.json()["products"]
    if products:
        yield page.follow(f"?limit=10&page={number + 1}", shopify, carried={"number": number + 1})
    for product in products:
        for variant in product["variants"]:
            yield {
                "id": variant["id"],
                "title": product["title"],
                "handle": product["handle"],
                "tags": ", ".join(product["tags"]) or None,
                "sku": variant["sku"],
                "price": float(variant["price"]),
            }


def store_searches(base):
    for country in ["AT", "CH"]:
        for code in range(1000, 1060):
            yield Request(f"{base}/stores/search", form={"zip": str(code), "radius": "25", "country": country})


@dolomedes.rule(key="id")
def stores(page):
    for store in page.json()["stores"]:
        yield {
            "id": store["id"],
            "name": store["name"],
            "city": store["address"]["city"],
            "country": store["address"]["country"],
            "lat": store["location"]["lat"],
            "phone": store.get("phone"),
        }


def products_after(url, cursor):
    return Request(url, json={"query": QUERY, "variables": {"first": 10, "after": cursor}})


def graphql(page):
    products = page.json()["data"]["products"]
    if products["pageInfo"]["hasNextPage"]:
        yield products_after(page.url, products["pageInfo"]["endCursor"])
    for edge in products["edges"]:
        node = edge["node"]
        yield {
            "id": node["id"],
            "title": node["title"],
            "price": node["price"]["amount"],
            "vendor": (node["vendor"] or {}).get("name"),
            "in_stock": node["inStock"],
        }


def news(page):
    for text in page.css('script[type="application/ld+json"]::text').getall():
        data = json.loads(text)
        for node in data.get("@graph", [data]):
            if node.get("@type") == "NewsArticle":
                yield {
                    "headline": node["headline"],
                    "author": node.get("author", {}).get("name"),
                    "published": node["datePublished"],
                    "section": node.get("articleSection"),
                    "words": node["wordCount"],
                }


def members(page):
    yield from page.follow_all(css="a.order", callback=parse_order)
    yield from page.follow_all(css="a.next", callback=members)


def parse_order(page):
    yield {
        "number": page.css("#order .number::text").get(),
        "product": page.css("#order h1::text").get(),
        "total": amount(page.css("#order .total::text").get()),
        "note": page.css("#order .note::text").get(),
    }


@dataclass
class Picture:
    sku: str
    name: str
    image: str
    more: list[str]


def gallery(page):
    yield from page.follow_all(css="a.product", callback=parse_pictures)


@dolomedes.rule(fields=Picture, download=["image", "more"])
def parse_pictures(page):
    yield Picture(
        sku=page.css("#product .sku::text").get(),
        name=page.css("#product h1::text").get(),
        image=page.css("img.main").attrib["src"],
        more=page.css(".more img::attr(src)").getall(),
    )


def spider(name, base):
    """The arguments of `crawl`, and of `Cluster.submit`."""
    starts = {
        "catalog": f"{base}/catalog/api/search?page=1",
        "shopify": f"{base}/shopify/products.json?limit=10&page=1",
        "stores": store_searches(base),
        "graphql": products_after(f"{base}/graphql", None),
        "news": f"{base}/news/sitemap.xml",
        "members": f"{base}/members/",
        "gallery": f"{base}/gallery/",
    }
    login = {"middleware": LOGIN} if name == "members" else {}
    return {"start": starts[name], "parse": globals()[name], "follow_only": True, **login}


if __name__ == "__main__":
    options = {"delay": 0, "retry_delay": "50ms", "allow_net": ["127.0.0.0/8"], "refresh": "--refresh" in sys.argv}
    for item in dolomedes.crawl(**spider(*sys.argv[1:3]), **options, strict=True):
        print(json.dumps(item.data))
