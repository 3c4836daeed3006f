#!/usr/bin/env python3
"""Measures the wall time of crawls that wait for commits, in turn with a peer. The site answers at once, on loopback.

chain      500 pages, each of which links only to the next, beside Scrapy. Needs a Python that has Scrapy.
slow-disk  10,000 pages with ten links each, beside another dolomedes binary. strace makes each fsync take 10 ms longer.
"""

import argparse
import asyncio
import json
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

TEXT = "<p>A solid oak desk with two drawers, delivered flat and assembled in ten minutes.</p>" * 50
RULES = "rules: [{name: page, follow: [{css: a}], fields: {title: {css: title}}}]"
SLOW_DISK = "strace -f --seccomp-bpf -o fsyncs --trace=fsync,fdatasync --inject=fsync,fdatasync:delay_exit=10ms".split()
SPIDER = """
import sys, scrapy, scrapy.crawler
class Chain(scrapy.Spider):
    name = "chain"
    start_urls = sys.argv[1:]
    def parse(self, response):
        yield {"title": response.css("title::text").get()}
        yield from response.follow_all(css="a")
process = scrapy.crawler.AsyncCrawlerProcess({
    "FEEDS": {"items.jsonl": {"format": "jsonlines"}}, "DOWNLOAD_DELAY": 0, "LOG_LEVEL": "WARNING", "ROBOTSTXT_OBEY": True,
    "REMOTE_CONTROL_ENABLED": False, "TELNETCONSOLE_ENABLED": False,
})
process.crawl(Chain)
process.start()
"""


def serve(pages: int, width: int) -> str:
    """Serves a tree in which each page has `width` children, and returns the URL of its root."""

    def response(path: str) -> bytes:
        if not path[1:].isdigit():
            return b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
        children = range(int(path[1:]) * width + 1, pages)[:width]
        body = f"<title>Page {path}</title>{TEXT}" + "".join(f"<a href=/{child}>Next</a>" for child in children)
        return f"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while head := await reader.readuntil(b"\r\n\r\n"):
                writer.write(response(head.split()[1].decode()))
        except (asyncio.IncompleteReadError, ConnectionError):
            writer.close()

    async def listen() -> None:
        server = await asyncio.start_server(answer, sock=listener)
        await server.serve_forever()

    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=asyncio.run, args=[listen()], daemon=True).start()
    return f"http://127.0.0.1:{listener.getsockname()[1]}/0"


def crawl(binary: str, url: str) -> list[str]:
    options = "--allow-net 127.0.0.0/8 --delay 0 --per-host 8 --traps off --out . --quiet".split()
    return [os.path.abspath(binary), "crawl", url, *options]


def seconds(command: list[str], output: str, pages: int) -> float:
    # /tmp may be in memory, where an fsync costs nothing.
    with tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")) as directory:
        started = time.monotonic()
        subprocess.run(command, cwd=directory, env={"PATH": os.environ["PATH"]}, stdout=subprocess.DEVNULL, check=True)
        took = time.monotonic() - started
        lines = Path(directory, output).read_bytes().count(b"\n")
    if lines != pages:
        sys.exit(f"expected {pages} lines in {output}, but {command} wrote {lines}")
    return round(took, 3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("site", choices=["chain", "slow-disk"])
    parser.add_argument("--peer", metavar="BINARY", help="compare with this dolomedes binary, and not with Scrapy")
    parser.add_argument("--rounds", type=int, default=5, help="pairs of crawls; medians are reported (default: 5)")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    if args.rounds < 1:
        parser.error("--rounds must be at least 1")
    if args.site == "chain":
        pages = 500
        output = "items.jsonl"
        url = serve(pages, width=1)
        ours = [*crawl(args.binary, url), "--rules-text", RULES]
        theirs = [*crawl(args.peer, url), "--rules-text", RULES] if args.peer else [sys.executable, "-c", SPIDER, url]
    elif args.peer:
        pages = 10_000
        output = "pages.jsonl"
        url = serve(pages, width=10)
        ours = SLOW_DISK + crawl(args.binary, url)
        theirs = SLOW_DISK + crawl(args.peer, url)
    else:
        parser.error("slow-disk needs --peer")

    pairs = []
    for _ in range(args.rounds):
        pairs.append((seconds(ours, output, pages), seconds(theirs, output, pages)))
        print("dolomedes: {} s, peer: {} s".format(*pairs[-1]), file=sys.stderr)
    result = {
        "pages": pages,
        "seconds": statistics.median(own for own, _ in pairs),
        "peer_seconds": statistics.median(peer for _, peer in pairs),
        "time_ratio": round(statistics.median(own / peer for own, peer in pairs), 3),
    }
    text = "{pages} pages in {seconds} s, which is {time_ratio} times the peer's {peer_seconds} s"
    print(json.dumps(result) if args.json else text.format(**result))


if __name__ == "__main__":
    main()
