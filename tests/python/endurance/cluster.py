"""A cluster whose nodes serve the HTTP API and metrics."""

import json
import re
import shutil
from pathlib import Path
from typing import Any

from api.harness import Server, cleanup, dolomedes

ANY_PORTS = ["--listen=127.0.0.1:0", "--http-listen=127.0.0.1:0"]


class Node(Server):
    """The log of each of its processes ends up in `logs`, and outlives the test."""

    def __init__(self, logs: Path, *arguments: str):
        self.logs = logs
        super().__init__(*arguments, *ANY_PORTS, "--insecure")
        cleanup.callback(self.save_log)

    def start(self) -> None:
        super().start()
        self.id = int(self.announced(r"node (\d+) of cluster"))
        self.peer_address = self.announced(r"advertised at (\S+)\n")

    def save_log(self) -> None:
        shutil.copy(self.directory / "log", self.logs / f"node-{self.id}-process-{self.process.pid}.log")

    def is_running(self) -> bool:
        return self.process.poll() is None

    def metric(self, name: str) -> list[float]:
        """The value of each series."""
        reply = self.call("GET", "/metrics")
        assert reply.status == 200, reply.text
        return [float(value) for value in re.findall(rf"^{name}(?:{{.*}})? (\S+)$", reply.text, re.MULTILINE)]


class Cluster:
    def __init__(self, size: int, logs: Path, *flags: str):
        print(f"\nThe logs will be in {logs}")
        first = Node(logs, "node", *flags)
        self.nodes = [first, *(Node(logs, "node", *flags, "--join", first.peer_address) for _ in range(size - 1))]
        self.run("cluster", "placement", "--wait")

    def addresses(self) -> str:
        return ",".join(node.peer_address for node in self.nodes)

    def run(self, *command: object) -> str:
        return dolomedes(*command, "--insecure", "--to", self.addresses(), timeout=300)

    def json(self, *command: object) -> Any:
        return json.loads(self.run(*command, "--json"))
