#!/usr/bin/env python3
"""Measures how a job uses a cluster: how evenly the nodes share a skewed web, and what shards cost in CPU time."""

import argparse
import json
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from frontier import cluster_on_disk
from kit import HTTP, Cluster, Request, Response, Site, cleanup, cpu_seconds, html, links, use_binary

SLOTS = 8
LATENCY_SECONDS = 2.5


class Web(Site):
    """Host N has `sizes[N]` pages. Each links to all pages of its host, and to two of other hosts."""

    def __init__(self, sizes: list[int], latency: float) -> None:
        super().__init__({"/robots.txt": Response()}, default=self.page)
        self.sizes = sizes
        self.latency = latency
        self.answered: list[float] = []

    def address_of(self, host: int, page: int) -> str:
        host %= len(self.sizes)
        return self.url(f"/{host}/{page % self.sizes[host]}", f"h{host}.test")

    def page(self, request: Request) -> Response:
        host, page = map(int, request.path.split("/")[1:])
        own = [f"/{host}/{number}" for number in range(self.sizes[host])]
        others = [self.address_of(host * 7 + page * step, page + step) for step in (11, 13)]
        time.sleep(self.latency)
        self.answered.append(time.monotonic())
        return html(links(*own, *others), f"Page {page} of host {host}")

    def crawl(self, cluster: Cluster, name: str, *options: str) -> None:
        seeds = [self.address_of(host, 0) for host in range(len(self.sizes))]
        local = ["--allow-net=127.0.0.1/32", "--resolve=*.test=127.0.0.1", "--no-sitemaps", "--traps=off", "--scope=any"]
        cluster("job", "submit", f"--name={name}", "--wait", *local, *options, "--seed", *seeds)
        pages = cluster.json("job", "show", name)["pages"]
        if pages != sum(self.sizes):
            sys.exit(f"the job has {pages} pages instead of {sum(self.sizes)}")


def skew(nodes: int) -> dict[str, float]:
    """For each node, the web has one host that could keep it busy, and twelve small ones."""
    web = Web([104] * nodes + [2] * 12 * nodes, LATENCY_SECONDS)
    cluster = Cluster(nodes, HTTP, timeout=600)
    web.crawl(cluster, "web", "--delay=0", f"--concurrency={SLOTS}", f"--per-host={SLOTS}")
    seconds = web.answered[-1] - web.answered[0] + LATENCY_SECONDS
    best = LATENCY_SECONDS * sum(web.sizes) / nodes / SLOTS
    return {"nodes": nodes, "seconds": round(seconds, 1), "share_of_best_rate": round(best / seconds, 2)}


def shards() -> dict[str, float]:
    """Crawls 300 hosts at the default delay. The order of the jobs cancels a drift of the machine's speed."""
    web = Web([25] * 300, 0)
    cluster = cluster_on_disk("--groups=12")
    cluster("cluster", "placement", "spread", "--wait")

    def cpu() -> float:
        return sum(cpu_seconds(node.process.pid) for node in cluster.nodes)

    micros = {1: 0.0, 12: 0.0}
    for number, count in enumerate([1, 12, 12, 1]):
        print(f"job {number + 1} of 4", file=sys.stderr)
        before = cpu()
        web.crawl(cluster, f"job{number}", f"--shards={count}")
        micros[count] += (cpu() - before) * 1e6 / sum(web.sizes) / 2
        cluster("job", "delete", f"job{number}", "--yes")
    ratio = round(micros[12] / micros[1], 2)
    return {"micros_per_page_of_1": round(micros[1]), "micros_per_page_of_12": round(micros[12]), "ratio": ratio}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("benchmark", choices=["skew", "shards"])
    parser.add_argument("--nodes", type=int, default=3, help="for `skew`")
    arguments = parser.parse_args()
    use_binary(arguments.binary)
    with cleanup:
        print(json.dumps(skew(arguments.nodes) if arguments.benchmark == "skew" else shards()))


if __name__ == "__main__":
    main()
