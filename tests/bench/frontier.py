#!/usr/bin/env python3
"""Runs `dolomedes bench frontier` on a new three-node cluster for each number of clients, and measures the disk per URL."""

import argparse
import json
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

TIMEOUT = 120
TABLE_BYTES = re.compile(r'^crawler_rocksdb_sst_bytes\{.*family="(state|seen)".*\} (\S+)', re.M)


class Node:
    def __init__(self, binary: str, directory: Path, join: list[str]) -> None:
        with socket.create_server(("127.0.0.1", 0)) as api, socket.create_server(("127.0.0.1", 0)) as http:
            self.address, self.http = (f"127.0.0.1:{server.getsockname()[1]}" for server in (api, http))
        self.binary, self.log = binary, directory.with_suffix(".log")
        self.command = [binary, "node", "--insecure", f"--data-dir={directory}", *join]
        self.command += [f"--listen={self.address}", f"--http-listen={self.http}"]
        self.start()

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def wait_for(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while not condition():
            if self.process.poll() is not None or time.monotonic() > deadline:
                sys.exit(f"the node at {self.address} did not become ready:\n{self.log.read_text()}")
            time.sleep(0.2)

    def client(self, *arguments: str) -> list[str]:
        return [self.binary, *arguments, "--insecure", "--json", f"--to={self.address}"]

    def voters(self) -> int:
        status = subprocess.run(self.client("cluster", "status"), capture_output=True)
        groups = json.loads(status.stdout)["groups"] if status.returncode == 0 else []
        return min((sum(member["votes"] for member in group["members"]) for group in groups), default=0)

    def table_bytes(self) -> dict[str, float]:
        try:
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with direct.open(f"http://{self.http}/metrics", timeout=TIMEOUT) as response:
                return {family: float(size) for family, size in TABLE_BYTES.findall(response.read().decode())}
        except OSError:
            return {}


def measure(binary: str, options: list[str]) -> dict[str, float]:
    with ExitStack() as cleanup:
        # Not in /tmp, which may be in memory, where fsync is free.
        work = cleanup.enter_context(tempfile.TemporaryDirectory(dir=os.environ.get("TMPDIR", "/var/tmp")))
        nodes: list[Node] = []
        for name in ("n1", "n2", "n3"):
            node = Node(binary, Path(work, name), [f"--join={other.address}" for other in nodes])
            cleanup.callback(node.kill)
            node.wait_for(node.voters)
            nodes.append(node)
        node.wait_for(lambda: node.voters() == 3)
        bench = subprocess.run(node.client("bench", "frontier", "--keep", *options), stdout=subprocess.PIPE)
        if bench.returncode != 0:
            sys.exit(bench.returncode)
        result: dict[str, float] = json.loads(bench.stdout)
        # Recovery writes the memtables to table files, so that those hold every row.
        node.kill()
        node.start()
        node.wait_for(node.table_bytes)
        return result | {f"{family}_bytes_per_url": size / result["urls"] for family, size in node.table_bytes().items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other options are passed to `bench frontier`.")
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--clients", type=int, nargs="+", default=[3, 30, 100])
    parser.add_argument("--seeds", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--json", action="store_true", help="print one JSON object per run")
    args, options = parser.parse_known_args()
    if not os.access(args.binary, os.X_OK):
        parser.error(f"{args.binary} is not executable; build it with `node/run --version`")
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    options += [f"--seeds={args.seeds}", f"--seconds={args.seconds}"]
    results = [measure(args.binary, [f"--clients={clients}", *options]) for clients in args.clients]
    if args.json:
        print("\n".join(map(json.dumps, results)))
        return
    print("| Clients | Pages/s | p99 of a round | Queue bytes per URL | Seen-set bytes per URL |\n" + "|---:" * 5 + "|")
    row = "| {clients} | {rate:,.0f} | {p99_ms:,.0f} ms | {state_bytes_per_url:.0f} | {seen_bytes_per_url:.0f} |"
    print("\n".join(map(row.format_map, results)))


if __name__ == "__main__":
    main()
