"""The scrapy-playwright spider of tests/bench/render.py. Writes each route's URL and text to pages.jsonl."""

import argparse
import os
from collections.abc import AsyncIterator, Iterator

from oracle import LOOPBACK_ONLY
from scrapy import Request, Spider  # type: ignore[import-not-found]
from scrapy.crawler import CrawlerProcess  # type: ignore[import-not-found]
from scrapy.http import Response  # type: ignore[import-not-found]
from scrapy_playwright.page import PageMethod  # type: ignore[import-not-found]

TEXT = "//body//text()[not(ancestor::script or ancestor::style or ancestor::noscript or ancestor::svg)]"


def rendered(url: str) -> Request:
    steps = [PageMethod("wait_for_selector", "main article")]
    return Request(url, meta={"playwright": True, "playwright_page_methods": steps})


class Shop(Spider):  # type: ignore[misc]
    name = "shop"

    async def start(self) -> AsyncIterator[Request]:
        yield rendered(self.start_urls[0])

    def parse(self, response: Response) -> Iterator[object]:
        yield {"url": response.url, "content": "".join(response.xpath(TEXT).getall())}
        for link in response.css("a::attr(href)").getall():
            yield rendered(response.urljoin(link))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url")
    parser.add_argument("browser")
    parser.add_argument("concurrency", type=int)
    args = parser.parse_args()
    # Dolomedes keeps Chromium's sandbox on, except as root.
    launch = {"executable_path": args.browser, "args": [LOOPBACK_ONLY], "chromium_sandbox": os.geteuid() != 0}
    settings = {
        "DOWNLOAD_HANDLERS": {"http": "scrapy_playwright.handler.ScrapyPlaywrightDownloadHandler"},
        "PLAYWRIGHT_LAUNCH_OPTIONS": launch,
        "CONCURRENT_REQUESTS": args.concurrency,
        "CONCURRENT_REQUESTS_PER_DOMAIN": args.concurrency,
        "DOWNLOAD_DELAY": 0,
        "FEEDS": {"pages.jsonl": {"format": "jsonlines"}},
        "LOG_LEVEL": "ERROR",
        "TELNETCONSOLE_ENABLED": False,
    }
    process = CrawlerProcess(settings)
    process.crawl(Shop, start_urls=[args.url])
    process.start()


if __name__ == "__main__":
    main()
