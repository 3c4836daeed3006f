"""A user of one node's HTTP API. Every call must succeed, also while another node is down."""

from endurance.arrivals import TimedServer
from kit import Node, Request, Response, contains, each_once, equal, html, links, wait_for
from render.harness import Json

DELAY = 1
PATHS = ["/", "/a", "/b"]


def page(request: Request) -> Response:
    return html(f"<p>This is {request.path}</p>{links(*PATHS)}")


class Caller:
    def __init__(self, node: Node):
        self.node = node
        # A host of its own, because nodes need not share a delay during a failover (promise 4).
        self.scraped = TimedServer(f"scrapes of node {node.id}", DELAY, page)
        self.crawled = TimedServer(f"crawls of node {node.id}", DELAY, page)
        self.crawls = 0

    def scrape(self) -> None:
        for path in PATHS:
            contains(self.node.scrape(self.scraped.url(path)).ok()["data"]["markdown"], f"This is {path}")

    def crawl(self) -> None:
        self.crawls += 1
        urls = [self.crawled.url(path, f"api{self.crawls}.test") for path in PATHS]
        name = self.node.call("POST", "/v2/crawl", {"url": urls[0], "sitemap": "skip"}).ok()["id"]

        def result() -> Json | None:
            job = self.node.get(f"/v2/crawl/{name}")
            return None if job["status"] == "scraping" else job

        job = wait_for(f"the end of the crawl {name}", result, timeout=300)
        equal(job["status"], "completed")
        each_once([document["metadata"]["sourceURL"] for document in job["data"]], urls)
        assert name in [it["name"] for it in self.node.get("/v1/jobs")["jobs"]], f"{name} is not listed"
        self.node.call("DELETE", f"/v1/jobs/{name}").ok()

    def check_delays(self) -> None:
        self.scraped.check_delays(exempt_path="/robots.txt")
        self.crawled.check_delays()
