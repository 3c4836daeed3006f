#!/usr/bin/env python3
"""Runs `dolomedes bench frontier` on a new three-node cluster for each number of clients, and measures the disk per URL."""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from kit import HTTP, Cluster, binary, cleanup, use_binary

TABLE_BYTES = re.compile(r'^crawler_rocksdb_sst_bytes\{.*family="(state|seen)".*\} (\S+)', re.M)


def cluster_on_disk(*bootstrap: str) -> Cluster:
    # Not in /tmp, which may be in memory, where fsync is free.
    tempfile.tempdir = os.environ.get("TMPDIR", "/var/tmp")
    cluster = Cluster(3, HTTP, bootstrap=bootstrap, timeout=600)
    cluster.wait_until_all_vote()
    return cluster


def measure(options: list[str]) -> dict[str, float]:
    with cleanup:
        node = cluster_on_disk().nodes[-1]
        command = [binary(), "bench", "frontier", "--keep", "--json", *options, *node.target()]
        bench = subprocess.run(command, stdout=subprocess.PIPE)
        if bench.returncode != 0:
            sys.exit(bench.returncode)
        result: dict[str, float] = json.loads(bench.stdout)
        # Recovery writes the memtables to table files, so that those hold every row.
        node.kill()
        node.start()
        sizes = node.wait_for("the table sizes", lambda: TABLE_BYTES.findall(node.call("GET", "/metrics").text))
        return result | {f"{family}_bytes_per_url": float(size) / result["urls"] for family, size in sizes}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other options are passed to `bench frontier`.")
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--clients", type=int, nargs="+", default=[3, 30, 100])
    parser.add_argument("--seeds", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--json", action="store_true", help="print one JSON object per run")
    args, options = parser.parse_known_args()
    use_binary(args.binary)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    options += [f"--seeds={args.seeds}", f"--seconds={args.seconds}"]
    results = [measure([f"--clients={clients}", *options]) for clients in args.clients]
    if args.json:
        print("\n".join(map(json.dumps, results)))
        return
    print("| Clients | Pages/s | p99 of a round | Queue bytes per URL | Seen-set bytes per URL |\n" + "|---:" * 5 + "|")
    row = "| {clients} | {rate:,.0f} | {p99_ms:,.0f} ms | {state_bytes_per_url:.0f} | {seen_bytes_per_url:.0f} |"
    print("\n".join(map(row.format_map, results)))


if __name__ == "__main__":
    main()
