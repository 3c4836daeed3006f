#!/usr/bin/env python3
"""Measures what three nodes spend on jobs without work: one of 12 shards that waits for its delay, then many daily ones."""

import argparse
import json
import os
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from frontier import cluster_on_disk
from kit import Cluster, Node, Response, Site, cleanup, cpu_seconds, process_status, use_binary

SETTLING_SECONDS = 10


def resident_mib(node: Node) -> float:
    return int(process_status(node.process.pid)[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def measure(case: str, cluster: Cluster, seconds: int) -> None:
    nodes = cluster.nodes

    def entries() -> int:
        return sum(group["last_index"] for group in cluster.json("cluster", "status")["groups"])

    time.sleep(SETTLING_SECONDS)
    entries_before = entries()
    cpu_before = sum(cpu_seconds(node.process.pid) for node in nodes)
    time.sleep(seconds)
    cpu = sum(cpu_seconds(node.process.pid) for node in nodes) - cpu_before
    row = {
        "case": case,
        "mean_cpu_percent": round(100 * cpu / seconds / len(nodes), 1),
        "most_mib": round(max(resident_mib(node) for node in nodes)),
        "entries_per_second": round((entries() - entries_before) / seconds, 2),
    }
    # A dead node would look idle too.
    cluster.wait_until_all_vote()
    print(json.dumps(row), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--jobs", type=int, default=1_000)
    parser.add_argument("--seconds", type=int, default=60)
    arguments = parser.parse_args()
    use_binary(arguments.binary)
    # Idle connections would count towards the memory of the nodes.
    site = Site(default=Response("page", headers={"Connection": "close"}))
    urls = [site.url("/", f"h{number}.test") for number in range(max(arguments.jobs, 100))]
    submit = ["job", "submit", "--allow-net=127.0.0.1/32", "--resolve=*.test=127.0.0.1", "--no-sitemaps"]
    with cleanup:
        cluster = cluster_on_disk("--groups=12")
        measure("no job", cluster, arguments.seconds)
        cluster.json(*submit, "--name=waiting", "--shards=12", "--delay=200s", "--seed", *urls[:100])
        measure("a waiting job of 12 shards", cluster, arguments.seconds)
        cluster.json("job", "delete", "waiting", "--yes")
        for number, url in enumerate(urls[: arguments.jobs]):
            cluster.json(*submit, f"--name=daily{number}", "--every=24h", "--delay=0", "--seed", url)
        while left := sum(job["pages"] == 0 for job in cluster.json("job", "list")):
            print(f"{left} jobs have no page yet", file=sys.stderr)
            time.sleep(5)
        measure(f"{arguments.jobs} daily jobs", cluster, arguments.seconds)


if __name__ == "__main__":
    main()
