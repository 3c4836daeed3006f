#!/usr/bin/env python3
"""Measures the CPU use of each node of an idle three-node cluster with default settings.

Measures twice: in the new cluster, and after it has finished some jobs against a site on loopback. Needs Linux.
"""

import argparse
import json
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from kit import Cluster, Response, Site, cpu_seconds, use_binary

NODES = 3
GROUPS = 4
# Leaders are still being balanced, and sinks closed, when a command returns.
SETTLE_SECONDS = 5


def finish_jobs(cluster: Cluster, count: int) -> None:
    site = Site({"/": Response(headers={"Connection": "close"})})
    for number in range(count):
        cluster("job", "submit", "--name", f"job-{number}", "--seed", site.url(), "--allow-net", "127.0.0.1/32")
    for number in range(count):
        cluster("job", "wait", f"job-{number}")


def measure(cluster: Cluster, seconds: float) -> list[float]:
    """Returns each node's CPU use, in percent of one core."""
    time.sleep(SETTLE_SECONDS)
    pids = [node.process.pid for node in cluster.nodes]
    print(f"measuring processes {','.join(map(str, pids))} for {seconds:g} s", file=sys.stderr)
    started, before = time.monotonic(), {pid: cpu_seconds(pid) for pid in pids}
    time.sleep(seconds)
    used = [(cpu_seconds(pid) - before[pid]) / (time.monotonic() - started) for pid in pids]
    # A dead node would look idle too.
    cluster.wait_until_all_vote()
    return [round(share * 100, 2) for share in used]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", default="dolomedes")
    parser.add_argument("--seconds", type=float, default=60, help="length of each measurement (default: 60)")
    parser.add_argument("--jobs", type=int, default=20, help="jobs to finish in between (default: 20)")
    parser.add_argument("--groups", type=int, default=GROUPS, help=f"Raft groups for queues (default: {GROUPS})")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    if not (1 <= args.seconds <= 86_400 and args.jobs >= 1):
        parser.error("--seconds must be between 1 and 86400, and --jobs at least 1")
    use_binary(args.binary)
    cluster = Cluster(NODES, bootstrap=["--groups", args.groups], tls=True, timeout=120)
    cluster.wait_until_all_vote()
    new = measure(cluster, args.seconds)
    finish_jobs(cluster, args.jobs)
    after_jobs = measure(cluster, args.seconds)
    if args.json:
        figures = {"cpu_percent_new": new, "cpu_percent_after_jobs": after_jobs}
        print(json.dumps({"seconds": args.seconds, "jobs": args.jobs, **figures}))
    else:
        for label, shares in [("new cluster", new), (f"{args.jobs} finished jobs", after_jobs)]:
            print(f"{label}: {', '.join(f'{share:.2f}' for share in shares)} % of a core")


if __name__ == "__main__":
    main()
