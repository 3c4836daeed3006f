#!/usr/bin/env python3
"""Measures the CPU cost of telemetry.

Crawls URL in turn with the OpenTelemetry SDK disabled, and with metrics scraped every second and sampled traces,
metrics and logs exported to a collector on loopback. Compares the median CPU time per page.
"""

import argparse
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from kit import Request, Response, Site, free_port

# Bytes by path, as evidence that telemetry was on.
RECEIVED: Counter[str] = Counter()


def collect(request: Request) -> Response:
    RECEIVED[request.path] += len(request.body)
    return Response(content_type="application/x-protobuf")


def scrape(address: str, stop: threading.Event) -> None:
    while not stop.wait(1):
        # The crawl may not listen yet, or no longer.
        with suppress(OSError, HTTPException), closing(HTTPConnection(address, timeout=5)) as connection:
            connection.request("GET", "/metrics")
            response = connection.getresponse()
            if response.status == 200:
                RECEIVED["/metrics"] += len(response.read())


def children_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def crawl(command: list[str], variables: dict[str, str]) -> float:
    """Returns microseconds of CPU per page."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("OTEL_")} | variables
    before = children_cpu()
    with tempfile.TemporaryDirectory(prefix="dolomedes-bench-") as scratch:
        output = ["--data-dir", f"{scratch}/data", "--out", f"{scratch}/out", "--json", "--quiet"]
        ended = subprocess.run(command + output, env=env, stdout=subprocess.PIPE, check=False)
    pages: int = json.loads(ended.stdout)["pages"] if ended.returncode == 0 else 0
    if not pages:
        sys.exit("the crawl failed or fetched nothing; check the URL and the crawl arguments")
    return (children_cpu() - before) / pages * 1e6


def observed_crawl(command: list[str], collector_port: int, ratio: float) -> float:
    address = f"127.0.0.1:{free_port()}"
    variables = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{collector_port}",
        "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
        "OTEL_TRACES_SAMPLER_ARG": str(ratio),
    }
    stop = threading.Event()
    threading.Thread(target=scrape, args=(address, stop)).start()
    try:
        return crawl([*command, "--http-listen", address], variables)
    finally:
        stop.set()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="dolomedes")
    parser.add_argument("--rounds", type=int, default=7, help="pairs of crawls after a warm-up (default: 7)")
    parser.add_argument("--ratio", type=float, default=0.01, help="share of traces to sample (default: 0.01)")
    parser.add_argument("url")
    parser.add_argument("arguments", nargs=argparse.REMAINDER, help="passed to `dolomedes crawl`")
    args = parser.parse_args()
    if args.rounds < 1:
        parser.error("--rounds must be at least 1")

    collector = Site(default=collect)
    command = [args.binary, "crawl", args.url, *args.arguments]
    crawl(command, {})
    off, on = [], []
    for number in range(1, args.rounds + 1):
        off.append(crawl(command, {"OTEL_SDK_DISABLED": "true"}))
        on.append(observed_crawl(command, collector.port, args.ratio))
        print(f"round {number}: {off[-1]:.1f} µs per page without telemetry, {on[-1]:.1f} with", file=sys.stderr)
    if not (RECEIVED["/v1/traces"] and RECEIVED["/metrics"]):
        sys.exit("the crawls ended without a trace or without a scrape; use a larger site")
    baseline, observed = statistics.median(off), statistics.median(on)
    figures = {
        "off_cpu_us_per_page": baseline,
        "on_cpu_us_per_page": observed,
        "overhead_percent": (observed / baseline - 1) * 100,
        "baseline_spread_percent": (max(off) - min(off)) / baseline * 100,
    }
    print(json.dumps({**{name: round(value, 1) for name, value in figures.items()}, "received_bytes": RECEIVED}))


if __name__ == "__main__":
    main()
