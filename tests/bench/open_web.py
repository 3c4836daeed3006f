#!/usr/bin/env python3
"""Times a crawl of a list of domains with DNS, HTTPS, generated pages, 100 to 700 ms of latency, and 13 % dead hosts.

Needs root, ip, tc and openssl, and runs in namespaces of its own. Prints one line of JSON per crawler, and fails unless
Dolomedes records each live page once.
"""

import argparse
import asyncio
import json
import os
import resource
import shlex
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from open_web_servers import Kind, Observed, Web, kind_of, origin_of

ISOLATED = "DOLOMEDES_OPEN_WEB_ISOLATED"
# Scrapy's advice for broad crawls, with the politeness of Dolomedes.
SPIDER = """
import scrapy

class Domains(scrapy.Spider):
    name = "domains"
    start_urls = open("seeds.txt").read().splitlines()
    custom_settings = {
        "CONCURRENT_REQUESTS": 100,
        "CONCURRENT_REQUESTS_PER_DOMAIN": 1,
        "COOKIES_ENABLED": False,
        "DOWNLOAD_DELAY": 1,
        "DOWNLOAD_TIMEOUT": 15,
        "REACTOR_THREADPOOL_MAXSIZE": 20,
        "RETRY_ENABLED": False,
        "ROBOTSTXT_OBEY": True,
        "SCHEDULER_PRIORITY_QUEUE": "scrapy.pqueues.DownloaderAwarePriorityQueue",
    }

    def parse(self, response):
        yield {"url": response.url, "title": response.xpath("//title/text()").get()}
        for link in set(response.xpath("//a/@href").getall()) - {"/"}:
            yield response.follow(link)
"""


def prepare(args: argparse.Namespace) -> ssl.SSLContext:
    Path("seeds.txt").write_text("".join(f"{origin_of(host)}/\n" for host in range(args.hosts)))
    Path("domains.py").write_text(SPIDER)
    Path("resolv.conf").write_text("nameserver 127.0.0.1\n")
    certify = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    commands = [
        "ip link set lo up",
        "mount --bind resolv.conf /etc/resolv.conf",
        f"{certify} -subj /CN=authority -keyout ca.key -out ca.pem",
        f"{certify} -subj /CN=web.test -keyout web.key -out web.pem -CA ca.pem -CAkey ca.key"
        " -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:*.web.test",
    ]
    if args.link_mbit:
        commands.append("ip link set lo mtu 1500")
        commands.append(f"tc qdisc add dev lo root tbf rate {args.link_mbit}mbit burst 16k latency {args.buffer_ms}ms")
    for command in commands:
        done = subprocess.run(command.split(), capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"`{command}` failed: {done.stderr}")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("web.pem", "web.key")
    return tls


async def measure(name: str, command: list[str], web: Web, live_hosts: int) -> float | None:
    """Returns the seconds until 99 % of the live pages were served."""
    seen = web.observed = Observed()
    started = time.monotonic()
    crawler = subprocess.Popen(command, stdout=sys.stderr)
    _, status, usage = await asyncio.to_thread(os.wait4, crawler.pid, 0)
    if status:
        sys.exit(f"{name} exited with {os.waitstatus_to_exitcode(status)}")

    times = sorted(seen.served_at.values())
    most = live_hosts * len(web.paths) * 99 // 100
    seconds = round(times[most] - started, 1) if most < len(times) else None
    figures = {
        "crawler": name,
        "pages": len(times),
        "repeats": seen.repeats,
        "seconds_to_99_percent": seconds,
        "seconds": round(time.monotonic() - started, 1),
        "cpu_seconds": round(usage.ru_utime + usage.ru_stime, 1),
        "peak_mib": usage.ru_maxrss // 1024,
        "handshakes_per_host": round(seen.handshakes / live_hosts, 2),
        "lookups_per_host": round(seen.lookups / live_hosts, 2),
        "max_in_flight": seen.max_in_flight,
        "max_per_address": seen.max_per_address,
    }
    print(json.dumps(figures), flush=True)
    return seconds


def check_records(expected: list[str]) -> None:
    with open("out/pages.jsonl") as lines:
        found = [page["url"] for page in map(json.loads, lines) if page.get("status") == 200 and not page.get("truncated")]
    if sorted(found) != sorted(expected):
        sys.exit(f"{len(found)} records for {len(expected)} live pages, of which {len(set(expected) - set(found))} are missing")


async def compare(args: argparse.Namespace) -> None:
    web = Web(args.pages, args.page_kb, args.addresses or args.hosts, args.dns_rate)
    await web.start(prepare(args))
    live = [host for host in range(args.hosts) if kind_of(host) is Kind.LIVE]

    command = [args.binary, *"crawl --seeds seeds.txt --out out --allow-net 127.0.0.0/8 --ca-file ca.pem".split()]
    if args.open_files:
        command = ["prlimit", f"--nofile={args.open_files}", *command]
    ours = await measure("dolomedes", command + shlex.split(args.flags), web, len(live))
    check_records([origin_of(host) + path for host in live for path in web.paths])

    if args.scrapy:
        command = [args.scrapy, *"-m scrapy runspider domains.py --nolog -o items.jsonl".split()]
        theirs = await measure("scrapy", command, web, len(live))
        if ours and theirs:
            print(f"Dolomedes reaches 99 % {theirs / ours:.1f} times as fast", file=sys.stderr)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", type=os.path.abspath, help="the dolomedes binary")
    parser.add_argument("--hosts", type=int, default=3000, help="hosts in the list")
    parser.add_argument("--pages", type=int, default=3, help="pages per host")
    parser.add_argument("--page-kb", type=int, default=100, help="size of a page before compression")
    parser.add_argument("--addresses", type=int, help="IP addresses that the hosts share, instead of one each")
    parser.add_argument("--link-mbit", type=float, help="rate of the link, for both directions together")
    parser.add_argument("--buffer-ms", type=int, default=200, help="queue of that link")
    parser.add_argument("--dns-rate", type=int, help="queries per second beyond which the name server drops them")
    parser.add_argument("--open-files", type=int, help="hard limit on the crawler's open files")
    parser.add_argument("--flags", default="", help="further flags of `dolomedes crawl`, as in --flags='--concurrency 64'")
    parser.add_argument("--scrapy", type=os.path.abspath, metavar="PYTHON", help="also run Scrapy, with the Python at this path")
    args = parser.parse_args()
    if ISOLATED not in os.environ:
        env = {name: value for name, value in os.environ.items() if not name.upper().endswith("_PROXY")}
        os.execvpe("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv], {**env, ISOLATED: "1"})
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        asyncio.run(compare(args))


if __name__ == "__main__":
    main()
