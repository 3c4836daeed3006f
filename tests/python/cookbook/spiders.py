"""Scrapy spiders for the sites of sites.py, as the reference for the cookbook's recipes.

Runs one spider and writes its items as JSON lines. Exits with status 1 if the crawl logged an error.
"""

import argparse
import json
import os
import sys
from collections.abc import AsyncIterator, Iterator
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import quote

from scrapy import FormRequest, Request, Spider
from scrapy.crawler import AsyncCrawlerProcess
from scrapy.exceptions import CloseSpider
from scrapy.http import JsonRequest, TextResponse
from scrapy.pipelines.files import FilesPipeline
from scrapy.spiders import SitemapSpider

Item = dict[str, Any]
Output = Iterator[Item | Request]


def amount(text: str | None) -> float | None:
    return float(text.lstrip("$€").replace(",", "")) if text else None


class SiteSpider(Spider):
    def __init__(self, base: str, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self.base = base
        self.seen: set[str] = set()

    def is_new(self, key: str) -> bool:
        new = key not in self.seen
        self.seen.add(key)
        return new


class CatalogSpider(SiteSpider):
    name = "catalog"

    async def start(self) -> AsyncIterator[Request]:
        yield self.search(1, [])

    def search(self, page: int, previous: list[Item]) -> Request:
        return Request(f"{self.base}/catalog/api/search?page={page}", cb_kwargs={"page": page, "previous": previous})

    def parse(self, response: TextResponse, page: int, previous: list[Item]) -> Output:
        hits = response.json()["hits"]
        if hits == previous:  # The API repeats its last page.
            return
        yield self.search(page + 1, hits)
        for hit in hits:
            url = f"{self.base}/catalog/product/{quote(hit['id'], safe='')}"
            yield Request(url, self.parse_product, cb_kwargs={"name": hit["name"]})

    def parse_product(self, response: TextResponse, name: str) -> Output:
        product = response.css("#product")
        sku = product.css(".sku::text").get("")
        if self.is_new(sku):
            yield {
                "sku": sku,
                "name": name,
                "price": amount(product.css(".price::text").get()),
                "brand": product.css(".brand::text").get(),
                "availability": product.css(".availability::text").get("").strip(),
            }


class ShopifySpider(SiteSpider):
    name = "shopify"

    async def start(self) -> AsyncIterator[Request]:
        yield self.products(1)

    def products(self, page: int) -> Request:
        return Request(f"{self.base}/shopify/products.json?limit=10&page={page}", cb_kwargs={"page": page})

    def parse(self, response: TextResponse, page: int) -> Output:
        products = response.json()["products"]
        if products:
            yield self.products(page + 1)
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


class StoresSpider(SiteSpider):
    name = "stores"

    async def start(self) -> AsyncIterator[Request]:
        for country in ["AT", "CH"]:
            for code in range(1000, 1060):
                form = {"zip": str(code), "radius": "25", "country": country}
                yield FormRequest(f"{self.base}/stores/search", formdata=form)

    def parse(self, response: TextResponse) -> Output:
        for store in response.json()["stores"]:
            if self.is_new(store["id"]):
                yield {
                    "id": store["id"],
                    "name": store["name"],
                    "city": store["address"]["city"],
                    "country": store["address"]["country"],
                    "lat": store["location"]["lat"],
                    "phone": store.get("phone"),
                }


class GraphqlSpider(SiteSpider):
    name = "graphql"
    query = """query Products($first: Int!, $after: String) {
      products(first: $first, after: $after) {
        edges { node { id title price { amount } vendor { name } inStock } }
        pageInfo { hasNextPage endCursor }
      }
    }"""

    async def start(self) -> AsyncIterator[Request]:
        yield self.products(None)

    def products(self, after: str | None) -> Request:
        return JsonRequest(
            f"{self.base}/graphql", data={"query": self.query, "variables": {"first": 10, "after": after}}
        )

    def parse(self, response: TextResponse) -> Output:
        products = response.json()["data"]["products"]
        if products["pageInfo"]["hasNextPage"]:
            yield self.products(products["pageInfo"]["endCursor"])
        for edge in products["edges"]:
            node = edge["node"]
            yield {
                "id": node["id"],
                "title": node["title"],
                "price": node["price"]["amount"],
                "vendor": (node["vendor"] or {}).get("name"),
                "in_stock": node["inStock"],
            }


class NewsSpider(SitemapSpider):
    name = "news"

    def __init__(self, base: str, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self.sitemap_urls = [f"{base}/news/sitemap.xml"]

    def parse(self, response: TextResponse) -> Output:
        for text in response.css('script[type="application/ld+json"]::text').getall():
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


class MembersSpider(SiteSpider):
    """Logs in again once for each expiry, however many requests were under way."""

    name = "members"
    custom_settings = {"REDIRECT_ENABLED": False, "HTTPERROR_ALLOWED_CODES": [302]}

    def __init__(self, base: str, **kwargs: Any) -> None:
        super().__init__(base, **kwargs)
        self.password = os.environ["SHOP_PASSWORD"]
        self.logins = 0
        self.waiting: list[Request] = []  # Not empty while a login is under way.

    async def start(self) -> AsyncIterator[Request]:
        self.waiting.append(Request(f"{self.base}/members/", self.parse_list))
        yield self.login_page()

    def login_page(self) -> Request:
        return Request(f"{self.base}/members/login", self.log_in, dont_filter=True, priority=1)

    def log_in(self, response: TextResponse) -> Output:
        form = response.css("form#login")
        token = form.css("[name=csrf_token]").attrib["value"]
        yield FormRequest(
            response.urljoin(form.attrib["action"]),
            formdata={"csrf_token": token, "username": "reader", "password": self.password},
            callback=self.after_login,
            dont_filter=True,
            priority=1,
        )

    def after_login(self, response: TextResponse) -> list[Request]:
        if response.status != 302:
            self.logger.error("The site refused the login")
            raise CloseSpider("login_failed")
        self.logins += 1
        waiting, self.waiting = self.waiting, []
        return [self.again(request) for request in waiting]

    def again(self, request: Request) -> Request:
        return request.replace(dont_filter=True, meta={"login": self.logins})

    def expired(self, request: Request) -> list[Request]:
        if request.meta["login"] < self.logins:
            return [self.again(request)]
        self.waiting.append(request)
        return [self.login_page()] if len(self.waiting) == 1 else []

    def parse_list(self, response: TextResponse) -> Output:
        if response.status == 302:
            yield from self.expired(response.request)
            return
        yield from response.follow_all(css="a.order", callback=self.parse_order, meta={"login": self.logins})
        yield from response.follow_all(css="a.next", callback=self.parse_list, meta={"login": self.logins})

    def parse_order(self, response: TextResponse) -> Output:
        if response.status == 302:
            yield from self.expired(response.request)
            return
        yield {
            "number": response.css("#order .number::text").get(),
            "product": response.css("#order h1::text").get(),
            "total": amount(response.css("#order .total::text").get()),
            "note": response.css("#order .note::text").get(),
        }


class DigestPipeline(FilesPipeline):
    """Replaces each image URL with the SHA-256 of the stored file."""

    def get_media_requests(self, item: Item, info: Any) -> list[Request]:
        return [Request(url) for url in [item["image"], *item["more"]]]

    def item_completed(self, results: list[tuple[bool, Any]], item: Item, info: Any) -> Item:
        digests = []
        for ok, result in results:
            if not ok:
                result.raiseException()
            digests.append(sha256(Path(self.store.basedir, result["path"]).read_bytes()).hexdigest())
        return {**item, "image": digests[0], "more": digests[1:]}


class GallerySpider(SiteSpider):
    name = "gallery"
    custom_settings = {"ITEM_PIPELINES": {DigestPipeline: 1}, "MEDIA_ALLOW_REDIRECTS": True}

    async def start(self) -> AsyncIterator[Request]:
        yield Request(f"{self.base}/gallery/")

    def parse(self, response: TextResponse) -> Output:
        yield from response.follow_all(css="a.product", callback=self.parse_product)

    def parse_product(self, response: TextResponse) -> Output:
        yield {
            "sku": response.css("#product .sku::text").get(),
            "name": response.css("#product h1::text").get(),
            "image": response.urljoin(response.css("img.main").attrib["src"]),
            "more": [response.urljoin(url) for url in response.css(".more img::attr(src)").getall()],
        }


SPIDERS = {
    spider.name: spider
    for spider in [CatalogSpider, ShopifySpider, StoresSpider, GraphqlSpider, NewsSpider, MembersSpider, GallerySpider]
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", choices=SPIDERS)
    parser.add_argument("base_url", help="the server's origin, such as http://127.0.0.1:8000")
    parser.add_argument("output", type=Path)
    arguments = parser.parse_args()
    # Without this, Scrapy's cookie middleware downloads the public suffix list.
    os.environ["TLDEXTRACT_PUBLIC_SUFFIX_LIST_URLS"] = ""
    with TemporaryDirectory() as files:
        process = AsyncCrawlerProcess(
            {
                "DOWNLOAD_DELAY": 0,
                "FEEDS": {arguments.output: {"format": "jsonlines", "encoding": "utf-8", "overwrite": True}},
                "FILES_STORE": files,
                "LOG_LEVEL": "WARNING",
                "REMOTE_CONTROL_ENABLED": False,
                "ROBOTSTXT_OBEY": True,
                "TELNETCONSOLE_ENABLED": False,
            }
        )
        crawler = process.create_crawler(SPIDERS[arguments.name])
        process.crawl(crawler, base=arguments.base_url.rstrip("/"))
        process.start()
    stats = crawler.stats.get_stats()
    print(
        json.dumps({"items": stats.get("item_scraped_count", 0), "requests": stats.get("downloader/request_count", 0)})
    )
    return int(stats.get("finish_reason") != "finished" or "log_count/ERROR" in stats)


if __name__ == "__main__":
    sys.exit(main())
