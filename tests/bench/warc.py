#!/usr/bin/env python3
"""Compares `dolomedes crawl --warc` with `wget --warc-file`, in pages per CPU-second and in the size of the archive.

Both crawl URL in turn without a delay, and write below TMPDIR. Use only a site that you serve yourself, on loopback. Its
pages must end in .html or a slash, since wget's files are counted.
"""

import argparse
import json
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

ASSETS = r".*\.(png|svg|css|js|txt|gif|jpg|ico|pdf)$"
TIMEOUT_SECONDS = 600
# wget exits with this code if any link is broken.
WGET_SERVER_ERROR = 8
# The rates are comparable only if the page counts differ by less than this share.
PAGE_TOLERANCE = 0.02

Figures = dict[str, float]


def children_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def run(command: list[str], directory: Path, allowed_code: int = 0) -> bytes:
    try:
        ended = subprocess.run(command, cwd=directory, stdout=subprocess.PIPE, timeout=TIMEOUT_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        sys.exit(f"{command[0]} took over {TIMEOUT_SECONDS} s; use a smaller site")
    if ended.returncode not in (0, allowed_code):
        sys.exit(f"{command[0]} exited with code {ended.returncode}; check that the URL is served on loopback")
    return ended.stdout


def dolomedes(program: str, url: str, directory: Path) -> tuple[int, list[Path]]:
    options = ["--allow-net", "127.0.0.0/8", "--delay", "0", "--per-host", "32", "--exclude", ASSETS]
    summary = json.loads(run([program, "crawl", url, "--warc", "--json", "--quiet", *options], directory))
    return summary["ok"], list(directory.rglob("*.warc.gz"))


def wget(program: str, url: str, directory: Path) -> tuple[int, list[Path]]:
    options = ["--quiet", "--recursive", "--level=inf", "--warc-file=site", "--reject-regex", ASSETS]
    run([program, *options, url], directory, WGET_SERVER_ERROR)
    return len(list(directory.rglob("*.html"))), list(directory.glob("*.warc.gz"))


def measure(crawl: Callable[[str, str, Path], tuple[int, list[Path]]], program: str, url: str, scratch: str) -> Figures:
    before = children_cpu()
    pages, files = crawl(program, url, Path(tempfile.mkdtemp(dir=scratch)))
    rate = pages / (children_cpu() - before)
    if not pages:
        sys.exit(f"{program} saved no page; check the URL")
    print(f"{crawl.__name__}: {rate:.0f} pages per CPU-second", file=sys.stderr)
    return {"pages": pages, "pages_per_cpu_second": rate, "saved_bytes": sum(file.stat().st_size for file in files)}


def medians(rounds: list[Figures]) -> dict[str, int]:
    return {key: round(statistics.median(figures[key] for figures in rounds)) for key in rounds[0]}


def locate(program: str) -> str:
    return os.path.abspath(shutil.which(program) or sys.exit(f"cannot run {program}; install it or check the path"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("url")
    parser.add_argument("--rounds", type=int, default=5, help="pairs of crawls; medians are reported (default: 5)")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    if args.rounds < 1:
        parser.error("--rounds must be at least 1")
    binary, peer = locate(args.binary), locate("wget")

    ours, theirs = [], []
    # Files are kept until the end, because ext4 can be slow to create files just after many were deleted.
    with tempfile.TemporaryDirectory(prefix="dolomedes-bench-") as scratch:
        for _ in range(args.rounds):
            ours.append(measure(dolomedes, binary, args.url, scratch))
            theirs.append(measure(wget, peer, args.url, scratch))
            if abs(ours[-1]["pages"] / theirs[-1]["pages"] - 1) > PAGE_TOLERANCE:
                sys.exit(f"dolomedes saved {ours[-1]['pages']} pages and wget {theirs[-1]['pages']}; use another site")
    ratios = [round(a["pages_per_cpu_second"] / b["pages_per_cpu_second"], 2) for a, b in zip(ours, theirs, strict=True)]
    results, ratio = {"dolomedes": medians(ours), "wget": medians(theirs)}, round(statistics.median(ratios), 2)
    if args.json:
        print(json.dumps({**results, "ratio": ratio, "ratios": ratios}))
        return
    for name, figures in results.items():
        print("{:10} {pages} pages, {pages_per_cpu_second} per CPU-second, {saved_bytes} bytes".format(name, **figures))
    print(f"{'ratio':10} {ratio} ({min(ratios)} to {max(ratios)})")


if __name__ == "__main__":
    main()
