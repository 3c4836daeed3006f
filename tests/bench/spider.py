#!/usr/bin/env python3
"""Compares the cookbook's catalog recipe with its Scrapy spider, in items per CPU-second and peak memory.

Both crawl the cookbook's site on loopback in turn, with Scrapy's default concurrency per host and no delay. Only the
crawler's processes are measured, including their start. Needs Linux, and a Python that has Scrapy.
"""

import argparse
import ctypes
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
COOKBOOK = ROOT / "tests/python/cookbook"
ITEMS = "items.jsonl"
TIMEOUT_SECONDS = 1800
PR_SET_CHILD_SUBREAPER = 36
PORTED = """
import sys, dolomedes, ported
for item in dolomedes.crawl(**ported.spider("catalog", sys.argv[1]), per_host=int(sys.argv[2]), delay=0, allow_net="127.0.0.0/8", out=".", quiet=True):
    pass
"""
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("OTEL_", "DOLOMEDES_", "SCRAPY_")) and not name.lower().endswith("_proxy")
}

Figures = dict[str, float]


@contextmanager
def site(scale: int) -> Iterator[str]:
    """Gives the server's origin. The server stops when its standard input is closed."""
    command = [sys.executable, str(COOKBOOK / "sites.py"), "--scale", str(scale)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout
        port = re.fullmatch(r"listening (\d+)\n", server.stdout.readline()) or sys.exit("sites.py did not start")
        yield f"http://127.0.0.1:{port[1]}"


def recipe(origin: str) -> str:
    text = (ROOT / "docs/cookbook.md").read_text(encoding="utf-8")
    block = re.search(r"```yaml\n(# catalog\.yaml\n.*?)```", text, re.DOTALL)
    if not block or "https://shop.example" not in block[1]:
        sys.exit("docs/cookbook.md has no recipe `# catalog.yaml` for https://shop.example")
    return block[1].replace("https://shop.example", origin)


def scrapy_per_host() -> int:
    """The spider keeps this default, which depends on Scrapy's version."""
    code = "from scrapy.settings import Settings; print(Settings().getint('CONCURRENT_REQUESTS_PER_DOMAIN'))"
    ended = subprocess.run([sys.executable, "-c", code], env=ENVIRONMENT, capture_output=True, check=False)
    if ended.returncode:
        sys.exit(f"{sys.executable} cannot import Scrapy; run this script with a Python that has it")
    return int(ended.stdout)


def children() -> set[int]:
    return set(map(int, Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()))


def measure(name: str, command: list[str], directory: Path) -> Figures:
    directory.mkdir()
    servers = children()
    with subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdout=subprocess.DEVNULL) as crawler:
        timeout = threading.Timer(TIMEOUT_SECONDS, crawler.kill)
        timeout.daemon = True
        timeout.start()
        _, status, usage = os.wait4(crawler.pid, 0)
        crawler.returncode = os.waitstatus_to_exitcode(status)
        if timeout.finished.is_set():
            sys.exit(f"{name} took over {TIMEOUT_SECONDS} s; use a smaller --scale")
        timeout.cancel()
    if crawler.returncode:
        sys.exit(f"{name} exited with code {crawler.returncode}")
    with (directory / ITEMS).open("rb") as lines:
        count = sum(1 for _ in lines) or sys.exit(f"{name} gave no item")
    seconds = usage.ru_utime + usage.ru_stime
    while orphans := children() - servers:
        seconds += sum(os.wait4(orphans.pop(), 0)[2][:2])
    rate = count / seconds
    print(f"{name}: {rate:.0f} items per CPU-second", file=sys.stderr)
    return {"items": count, "items_per_cpu_second": rate, "peak_memory_mib": usage.ru_maxrss / 1024}


def items(directory: Path, key: str | None = None) -> Counter[str]:
    """In a form in which the order of items and keys does not count, and 5 equals 5.0."""
    with (directory / ITEMS).open("rb") as lines:
        records = (json.loads(line, parse_int=float) for line in lines)
        return Counter(json.dumps(record[key] if key else record, sort_keys=True) for record in records)


def compare(ours: Counter[str], theirs: Counter[str]) -> None:
    extras = {"dolomedes": ours - theirs, "scrapy": theirs - ours}
    lines = [f"only {name} gave {extra.total()} items, such as {min(extra)}" for name, extra in extras.items() if extra]
    if lines:
        sys.exit("\n".join(lines))


def medians(rounds: list[Figures]) -> dict[str, int]:
    return {key: round(statistics.median(figures[key] for figures in rounds)) for key in rounds[0]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--scale", type=int, default=160, help="size of the catalog, in 125 products (default: 160)")
    parser.add_argument("--rounds", type=int, default=3, help="pairs of crawls; medians are reported (default: 3)")
    parser.add_argument("--python", action="store_true", help="run the spider's port to callbacks, and not the recipe")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    if args.scale < 1 or args.rounds < 1:
        parser.error("--scale and --rounds must be at least 1")
    binary = os.path.abspath(shutil.which(args.binary) or sys.exit(f"cannot run {args.binary}; check the path"))
    per_host = scrapy_per_host()
    # Workers that outlive the crawler are counted too.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1)

    ours, theirs = [], []
    with tempfile.TemporaryDirectory(prefix="dolomedes-bench-") as scratch, site(args.scale) as origin:
        rules = Path(scratch, "catalog.yaml")
        rules.write_text(recipe(origin), encoding="utf-8")
        options = ["--allow-net", "127.0.0.0/8", "--delay", "0", "--per-host", str(per_host), "--out", ".", "--quiet"]
        dolomedes = [binary, "crawl", "--rules", str(rules), *options]
        if args.python:
            settings = [f"DOLOMEDES_BIN={binary}", f"PYTHONPATH={ROOT / 'node/python'}:{COOKBOOK}"]
            dolomedes = ["env", *settings, sys.executable, "-c", PORTED, origin, str(per_host)]
        scrapy = [sys.executable, str(COOKBOOK / "spiders.py"), "catalog", origin, ITEMS]
        directories = [(Path(scratch, f"dolomedes-{n}"), Path(scratch, f"scrapy-{n}")) for n in range(args.rounds)]
        for our_directory, their_directory in directories:
            theirs.append(measure("scrapy", scrapy, their_directory))
            ours.append(measure("dolomedes", dolomedes, our_directory))
        # Items are loaded last, because the peak memory of a child is at least that of this process when it starts.
        for our_directory, their_directory in directories:
            compare(items(our_directory, "data"), items(their_directory))
    rate = "items_per_cpu_second"
    ratios = [round(a[rate] / b[rate], 2) for a, b in zip(ours, theirs, strict=True)]
    results, ratio = {"dolomedes": medians(ours), "scrapy": medians(theirs)}, round(statistics.median(ratios), 2)
    if args.json:
        print(json.dumps({**results, "per_host": per_host, "ratio": ratio, "ratios": ratios}))
        return
    for name, figures in results.items():
        line = "{items} items, {items_per_cpu_second} per CPU-second, {peak_memory_mib} MiB at peak".format(**figures)
        print(f"{name:10} {line}")
    print(f"{'ratio':10} {ratio} ({min(ratios)} to {max(ratios)})")


if __name__ == "__main__":
    main()
