#!/usr/bin/env python3
"""Measures scrapes to Markdown through `dolomedes serve`, and compares their CPU time with that of `crawl`.

URL is a site on a loopback address. Linux only.
"""

import argparse
import http.client
import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from queue import SimpleQueue

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from kit import Node, cpu_seconds, temporary_directory, use_binary

FLAGS = ["--allow-net", "127.0.0.0/8", "--delay", "0", "--per-host", "16"]
TIMEOUT = 120


def crawl(binary: str, url: str, pages: int | None, directory: Path) -> tuple[list[str], float]:
    """Returns the site's HTML pages and the CPU seconds per record."""
    command = [binary, "crawl", url, *FLAGS, "--content", "markdown", "--main-content", "--quiet"]
    command += ["--out", str(directory / "out"), "--data-dir", str(directory / "crawl")]
    command += ["--max-pages", str(pages)] if pages else []
    before = os.times()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    after = os.times()
    cpu = after.children_user + after.children_system - before.children_user - before.children_system
    with open(directory / "out/pages.jsonl") as lines:
        records = [json.loads(line) for line in lines]
    urls = [record["url"] for record in records if (record["status"], record["content_type"]) == (200, "text/html")]
    if not urls:
        sys.exit(f"the crawl of {url} found no page")
    return urls, cpu / len(records)


def peak_rss_mib(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) / 1024


def client(address: str, urls: SimpleQueue[str | None]) -> int:
    """Scrapes over one connection until it takes None, and returns the number of 429 replies."""
    refusals = 0
    with closing(http.client.HTTPConnection(address, timeout=TIMEOUT)) as connection:
        while url := urls.get():
            while True:
                connection.request("POST", "/v2/scrape", json.dumps({"url": url}).encode(), {"Content-Type": "application/json"})
                response = connection.getresponse()
                body = response.read()
                if response.status != 429:
                    break
                refusals += 1
                connection.close()  # The server may close it after a refusal.
                time.sleep(int(response.headers["Retry-After"]))
            if response.status != 200 or "markdown" not in json.loads(body)["data"]:
                raise RuntimeError(f"{url}: status {response.status}: {body[:300]!r}")
    return refusals


def measure(address: str, pid: int, urls: list[str], clients: int, crawl_cpu: float) -> dict[str, float]:
    # Every client gets several pages, also on a small site.
    urls = urls * -(-3 * clients // len(urls))
    queue: SimpleQueue[str | None] = SimpleQueue()
    for url in [*urls, *[None] * clients]:
        queue.put(url)
    start, cpu = time.monotonic(), cpu_seconds(pid, with_reaped_children=True)
    with ThreadPoolExecutor(clients) as pool:
        refusals = sum(pool.map(client, [address] * clients, [queue] * clients))
    seconds, cpu = time.monotonic() - start, (cpu_seconds(pid, with_reaped_children=True) - cpu) / len(urls)
    return {
        "clients": clients,
        "scrapes": len(urls),
        "scrapes_per_second": len(urls) / seconds,
        "cpu_ms_per_page": cpu * 1000,
        "cpu_ratio": cpu / crawl_cpu,
        "peak_rss_mib": peak_rss_mib(pid),
        "refusals": refusals,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("url")
    parser.add_argument("--clients", type=int, default=16)
    parser.add_argument("--pages", type=int, help="stop the crawl after this many pages")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    use_binary(arguments.binary)
    urls, crawl_cpu = crawl(arguments.binary, arguments.url, arguments.pages, temporary_directory())
    node = Node("--browser", "none", "--politeness-per-job", *FLAGS, command="serve")
    runs = [measure(node.http_address, node.process.pid, urls, arguments.clients * factor, crawl_cpu) for factor in (1, 10)]
    if arguments.json:
        print(json.dumps({"pages": len(urls), "crawl_cpu_ms_per_page": crawl_cpu * 1000, "serve": runs}))
        return
    print(f"crawl: {len(urls)} pages, {crawl_cpu * 1000:.2f} ms of CPU per page")
    for run in runs:
        print(
            "serve, {clients} clients: {scrapes_per_second:.0f} scrapes/s, {cpu_ms_per_page:.2f} ms of CPU per page "
            "({cpu_ratio:.2f} x crawl), peak RSS {peak_rss_mib:.0f} MiB, {refusals} replies with 429".format(**run)
        )


if __name__ == "__main__":
    main()
