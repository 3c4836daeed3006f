#!/usr/bin/env python3
"""Measures what three nodes spend on jobs without work: one of 12 shards that waits for its delay, then many daily ones."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from frontier import Node

SETTLING_SECONDS = 10


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"page")

    def log_message(self, *_: object) -> None:
        pass


class Site(ThreadingHTTPServer):
    request_queue_size = 1024


def ask(node: Node, *command: str) -> Any:
    return json.loads(subprocess.run(node.client(*command), stdout=subprocess.PIPE, check=True).stdout)


def usage(node: Node) -> tuple[float, float]:
    """Its CPU seconds, and its resident MiB."""
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return seconds, int(fields[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20


def measure(case: str, nodes: list[Node], seconds: int) -> None:
    def entries() -> int:
        return sum(group["last_index"] for group in ask(nodes[0], "cluster", "status")["groups"])

    time.sleep(SETTLING_SECONDS)
    entries_before = entries()
    cpu_before = sum(usage(node)[0] for node in nodes)
    time.sleep(seconds)
    cpu = sum(usage(node)[0] for node in nodes) - cpu_before
    row = {
        "case": case,
        "mean_cpu_percent": round(100 * cpu / seconds / len(nodes), 1),
        "most_mib": round(max(usage(node)[1] for node in nodes)),
        "entries_per_second": round((entries() - entries_before) / seconds, 2),
    }
    print(json.dumps(row), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--jobs", type=int, default=1_000)
    parser.add_argument("--seconds", type=int, default=60)
    arguments = parser.parse_args()
    site = Site(("127.0.0.1", 0), Page)
    threading.Thread(target=site.serve_forever, daemon=True).start()
    urls = [f"http://h{number}.test:{site.server_port}/" for number in range(max(arguments.jobs, 100))]
    submit = ["job", "submit", "--allow-net=127.0.0.1/32", "--resolve=*.test=127.0.0.1", "--no-sitemaps"]
    with ExitStack() as cleanup:
        work = cleanup.enter_context(tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")))
        nodes: list[Node] = []
        for name in ("n1", "n2", "n3"):
            node = Node(arguments.binary, Path(work, name), [f"--join={other.address}" for other in nodes] or ["--groups=12"])
            cleanup.callback(node.kill)
            node.wait_for(node.voters)
            nodes.append(node)
        node.wait_for(lambda: node.voters() == 3)
        measure("no job", nodes, arguments.seconds)
        ask(node, *submit, "--name=waiting", "--shards=12", "--delay=200s", "--seed", *urls[:100])
        measure("a waiting job of 12 shards", nodes, arguments.seconds)
        ask(node, "job", "delete", "waiting", "--yes")
        for number, url in enumerate(urls[: arguments.jobs]):
            ask(node, *submit, f"--name=daily{number}", "--every=24h", "--delay=0", "--seed", url)
        while left := sum(job["pages"] == 0 for job in ask(node, "job", "list")):
            print(f"{left} jobs have no page yet", file=sys.stderr)
            time.sleep(5)
        measure(f"{arguments.jobs} daily jobs", nodes, arguments.seconds)


if __name__ == "__main__":
    main()
