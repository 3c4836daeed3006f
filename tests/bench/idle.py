#!/usr/bin/env python3
"""Measures the CPU use of each node of an idle three-node cluster with default settings.

Measures twice: in the new cluster, and after it has finished some jobs against a site on loopback. Needs Linux.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

NODES = 3
GROUPS = 4
TIMEOUT_SECONDS = 120
# Leaders are still being balanced, and sinks closed, when a command returns.
SETTLE_SECONDS = 5
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("OTEL_", "DOLOMEDES_"))}


class Site(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(200 if self.path == "/" else 404)
        self.send_header("content-length", "0")
        self.end_headers()


class Cluster:
    def __init__(self, binary: str, cleanup: ExitStack, groups: int = GROUPS) -> None:
        self.binary, self.cleanup = binary, cleanup
        self.root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="dolomedes-bench-")))
        self.nodes: list[subprocess.Popen[bytes]] = []
        self.start_node("--groups", str(groups))
        self.wait_until(lambda: self.has_voters(1))
        token = self.run("cluster", "token", "create", "--join").strip()
        address = json.loads(self.run("cluster", "status", "--json"))["nodes"][0]["address"]
        for _ in range(1, NODES):
            self.start_node("--join", address, "--token", token)
        self.wait_until(lambda: self.has_voters(NODES))

    def start_node(self, *flags: str) -> None:
        directory = self.root / str(len(self.nodes))
        command = [self.binary, "node", "--data-dir", str(directory), "--listen", "127.0.0.1:0", *flags]
        with (self.root / "log").open("ab") as log:
            node = self.cleanup.enter_context(subprocess.Popen(command, env=ENVIRONMENT, stdout=log, stderr=log))
        self.cleanup.callback(node.kill)
        self.nodes.append(node)

    def run(self, *arguments: str) -> str:
        command = [self.binary, *arguments, "--data-dir", str(self.root / "0")]
        return subprocess.check_output(
            command, env=ENVIRONMENT, stderr=subprocess.PIPE, text=True, timeout=TIMEOUT_SECONDS
        )

    def has_voters(self, count: int) -> bool:
        groups = json.loads(self.run("cluster", "status", "--json"))["groups"]
        return {sum(member["votes"] for member in group["members"]) for group in groups} == {count}

    def wait_until(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline and all(node.poll() is None for node in self.nodes):
            with suppress(subprocess.CalledProcessError):
                if condition():
                    return
            time.sleep(0.5)
        sys.exit(f"the cluster is not healthy; its log:\n{(self.root / 'log').read_text()}")

    def finish_jobs(self, count: int) -> None:
        with ThreadingHTTPServer(("127.0.0.1", 0), Site) as site:
            threading.Thread(target=site.serve_forever, daemon=True).start()
            seed = f"http://127.0.0.1:{site.server_port}/"
            for number in range(count):
                self.run("job", "submit", "--name", f"job-{number}", "--seed", seed, "--allow-net", "127.0.0.1/32")
            for number in range(count):
                self.run("job", "wait", f"job-{number}")
            site.shutdown()

    def measure(self, seconds: float) -> list[float]:
        """Returns each node's CPU use, in percent of one core."""
        time.sleep(SETTLE_SECONDS)
        pids = [node.pid for node in self.nodes]
        print(f"measuring processes {','.join(map(str, pids))} for {seconds:g} s", file=sys.stderr)
        started, before = time.monotonic(), {pid: cpu_seconds(pid) for pid in pids}
        time.sleep(seconds)
        used = [(cpu_seconds(pid) - before[pid]) / (time.monotonic() - started) for pid in pids]
        # A dead node would look idle too.
        self.wait_until(lambda: self.has_voters(NODES))
        return [round(share * 100, 2) for share in used]


def cpu_seconds(pid: int) -> float:
    """User and system time of all threads, including those that have exited."""
    utime, stime = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(utime) + int(stime)) / os.sysconf("SC_CLK_TCK")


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
    try:
        with ExitStack() as cleanup:
            cluster = Cluster(args.binary, cleanup, args.groups)
            new = cluster.measure(args.seconds)
            cluster.finish_jobs(args.jobs)
            after_jobs = cluster.measure(args.seconds)
    except (OSError, subprocess.SubprocessError) as error:
        sys.exit(f"cannot measure --binary {args.binary}: {getattr(error, 'stderr', None) or error}")
    if args.json:
        figures = {"cpu_percent_new": new, "cpu_percent_after_jobs": after_jobs}
        print(json.dumps({"seconds": args.seconds, "jobs": args.jobs, **figures}))
    else:
        for label, shares in [("new cluster", new), (f"{args.jobs} finished jobs", after_jobs)]:
            print(f"{label}: {', '.join(f'{share:.2f}' for share in shares)} % of a core")


if __name__ == "__main__":
    main()
