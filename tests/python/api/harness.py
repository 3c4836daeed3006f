"""What the API tests share: nodes with the HTTP API and Firecrawl's client."""

import argparse
import json

from firecrawl import Firecrawl

from kit import HTTP, Cluster, Node, output_of, wait_for

settings = argparse.Namespace()  # conftest.py sets `site`.


class FirecrawlNode(Node):
    @property
    def client(self):
        return Firecrawl(api_url=self.url, api_key="unused")

    def finished(self, job):
        wait_for("the end of the job", lambda: self.get(f"/v2/crawl/{job}")["status"] != "scraping")
        return self.client.get_crawl_status(job)


def api_flags(delay="0", browser=False):
    network = "127.0.0.0/8" if settings.site else "127.0.0.1/32"
    flags = ["--allow-net", network, "--resolve", "*.test=127.0.0.1", "--delay", delay]
    return flags if browser else [*flags, "--browser", "none"]


def serve(*more, environment=None, **options):
    return FirecrawlNode(*api_flags(**options), *more, command="serve", environment=environment)


def three_nodes(*more):
    cluster = Cluster(3, HTTP, *api_flags(), *more, node_type=FirecrawlNode)
    cluster.wait_until_all_vote()
    return cluster.nodes


def set_copies(node, job, copies):
    """Waits until every part of a job is on exactly so many nodes."""
    output_of("job", "update", job, "--copies", str(copies), *node.target())

    def is_done():
        parts = json.loads(output_of("job", "copies", job, "--json", *node.target()))["parts"]
        return all(len(part["nodes"]) == copies for part in parts)

    wait_for("the copies", is_done)
