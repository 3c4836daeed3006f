#!/usr/bin/env python3
"""Measures the CPU cost of rendering, including the start of each crawler and all processes of its browsers.

By default, compares `--render always` with scrapy-playwright on the Vue application of tests/apps, with the same
browser and concurrency. With --auto, compares `--render auto` with `--render never` on a site of your own. Flags after
`--` go to `dolomedes crawl`. Needs Linux. Run it as root or with a browser without a sandbox: the kernel does not
report the CPU time of processes that it kills with the sandbox's PID namespace.
"""

import argparse
import json
import os
import resource
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path += [str(Path(__file__).resolve().parents[1] / name) for name in ("apps", "python")]

import app_server
from kit import process_tree
from spider import ENVIRONMENT, compare

TIMEOUT_SECONDS = 3600
PROGRESS_SECONDS = 10
EXIT_SECONDS = 10
MIN_SCRAPY_RATIO = 1.5
MAX_AUTO_RATIO = 3


@dataclass(frozen=True)
class Run:
    records: list[dict[str, Any]]
    cpu_seconds: float
    seconds: float

    def texts(self) -> Counter[str]:
        """Without white space, which the crawlers place differently."""
        return Counter(f"{record['url']} {''.join((record['content'] or '').split())}" for record in self.records)


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(name: str, command: list[str]) -> Run:
    with tempfile.TemporaryDirectory(prefix="dolomedes-bench-") as directory:
        pages = Path(directory, "pages.jsonl")
        started, before = time.monotonic(), children_cpu_seconds()
        crawler = subprocess.Popen(command, cwd=directory, env=ENVIRONMENT, stdout=subprocess.DEVNULL)
        try:
            while crawler.returncode is None:
                try:
                    crawler.wait(PROGRESS_SECONDS)
                except subprocess.TimeoutExpired:
                    elapsed = time.monotonic() - started
                    if elapsed > TIMEOUT_SECONDS:
                        sys.exit(f"{name} took over {TIMEOUT_SECONDS} s; crawl fewer pages")
                    count = pages.read_bytes().count(b"\n") if pages.exists() else 0
                    print(f"{name}: {count} pages written after {elapsed:.0f} s", file=sys.stderr)
            seconds = time.monotonic() - started
        finally:
            # A process's CPU time is counted once it has been reaped.
            process_tree.end_descendants(0 if crawler.returncode is None else EXIT_SECONDS)
        cpu_seconds = children_cpu_seconds() - before
        if crawler.returncode:
            sys.exit(f"{name} exited with code {crawler.returncode}")
        with pages.open("rb") as lines:
            records = [json.loads(line) for line in lines] or sys.exit(f"{name} gave no page")
    print(f"{name}: {len(records)} pages in {cpu_seconds:.2f} CPU-seconds", file=sys.stderr)
    return Run(records, cpu_seconds, seconds)


def dolomedes(args: argparse.Namespace, url: str, mode: str, flags: list[str]) -> Run:
    defaults = {"--delay": 0, "--per-host": args.concurrency, "--browsers": args.concurrency, "--browser": args.browser}
    given = {flag.partition("=")[0] for flag in flags}
    command = [args.binary, "crawl", url, "--render", mode, "--allow-net", "127.0.0.0/8", "--quiet"]
    command += [f"{flag}={value}" for flag, value in defaults.items() if flag not in given]
    return measure(mode, [*command, "--out", ".", "--data-dir", "data", *flags])


def against_scrapy(args: argparse.Namespace, flags: list[str]) -> dict[str, Run]:
    products = (args.routes - 2) // 2
    spider = [str(app_server.packages() / "venv/bin/python"), "-B", str(app_server.HERE / "shop_spider.py")]
    with app_server.application("vue", products) as url:
        theirs = measure("scrapy-playwright", [*spider, url, args.browser, str(args.concurrency)])
        if len(theirs.records) != 2 * products + 2:
            sys.exit(f"scrapy-playwright found {len(theirs.records)} of {2 * products + 2} routes")
        ours = dolomedes(args, url, "always", ["--content", "text", *flags])
    compare(ours.texts(), theirs.texts())
    return {"dolomedes": ours, "scrapy-playwright": theirs}


def auto_against_never(args: argparse.Namespace, flags: list[str]) -> dict[str, Run]:
    return {mode: dolomedes(args, args.auto, mode, flags) for mode in ("never", "auto")}


def medians(runs: list[Run]) -> dict[str, float]:
    rounds = [
        {
            "pages": len(run.records),
            "cpu_seconds": run.cpu_seconds,
            "pages_per_cpu_second": len(run.records) / run.cpu_seconds,
            "seconds": run.seconds,
        }
        for run in runs
    ]
    return {key: round(statistics.median(figures[key] for figures in rounds), 2) for key in rounds[0]}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--auto", metavar="URL", help="compare `--render auto` with `--render never` on this site")
    parser.add_argument("--browser", default="chromium-headless-shell", help="for all crawlers (default: %(default)s)")
    parser.add_argument("--routes", type=int, default=200, help="size of the Vue application (default: 200)")
    parser.add_argument("--concurrency", type=int, default=4, help="pages in flight (default: 4)")
    parser.add_argument("--rounds", type=int, default=3, help="pairs of crawls; medians are reported (default: 3)")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    split = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    args, flags = parser.parse_args(sys.argv[1:split]), sys.argv[split + 1 :]
    if args.routes < 2 or args.concurrency < 1 or args.rounds < 1:
        parser.error("--routes must be at least 2, and --concurrency and --rounds at least 1")
    args.binary = os.path.abspath(shutil.which(args.binary) or sys.exit(f"cannot run {args.binary}; check the path"))
    args.browser = os.path.abspath(shutil.which(args.browser) or sys.exit(f"cannot run {args.browser}; install it"))
    signal.signal(signal.SIGTERM, lambda received, _: sys.exit(128 + received))
    process_tree.adopt_orphans()

    rounds = [(auto_against_never if args.auto else against_scrapy)(args, flags) for _ in range(args.rounds)]
    results = {name: medians([runs[name] for runs in rounds]) for name in rounds[0]}
    ratios = [round(second.cpu_seconds / first.cpu_seconds, 2) for first, second in map(dict.values, rounds)]
    ratio = round(statistics.median(ratios), 2)
    if args.auto:
        counts = [sum(bool(record.get("render")) for record in runs["auto"].records) for runs in rounds]
        results["auto"]["rendered"] = statistics.median(counts)
    met = ratio <= MAX_AUTO_RATIO if args.auto else ratio >= MIN_SCRAPY_RATIO
    if args.json:
        print(json.dumps({**results, "ratio": ratio, "ratios": ratios, "target_met": met}))
        return
    for name, figures in results.items():
        line = "{pages} pages, {cpu_seconds} CPU-seconds, {pages_per_cpu_second} pages per CPU-second, {seconds} s"
        rendered = f", {figures['rendered']} rendered" if "rendered" in figures else ""
        print(f"{name:18} {line.format(**figures)}{rendered}")
    target = f"at most {MAX_AUTO_RATIO}" if args.auto else f"at least {MIN_SCRAPY_RATIO}"
    print(f"{'ratio':18} {ratio} ({min(ratios)} to {max(ratios)}); target {target}: {'met' if met else 'missed'}")


if __name__ == "__main__":
    main()
