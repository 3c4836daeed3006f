"""Stands in for the scheduler and the kubelet: runs one worker process for each Pod."""

import time
from pathlib import Path

from endurance.control_plane import ControlPlane
from kit import HTTP, Node, wait_for
from render.harness import Json

PODS = "/api/v1/namespaces/default/pods"
CLEAN_STOP = 143  # The exit code after SIGTERM.
# Their values make sense only in a container.
REPLACED_FLAGS = ("--data-dir=", "--join=", "--listen=", "--advertise=", "--http-listen=")


class Kubelet:
    def __init__(self, kubernetes: ControlPlane, voters: str, logs: Path):
        self.kubernetes, self.voters, self.logs = kubernetes, voters, logs
        self.workers: dict[str, Node] = {}
        self.deadlines: dict[str, float] = {}
        self.history: list[int] = []  # The number of workers after each change.
        self.started = time.monotonic()

    def reconcile(self) -> None:
        for pod in self.kubernetes.call("GET", f"{PODS}?labelSelector=role%3Dworker")["items"]:
            name = pod["metadata"]["name"]
            if name not in self.workers:
                self.start(name, pod["spec"])
            elif "deletionTimestamp" in pod["metadata"]:
                self.stop(name, pod["metadata"]["deletionGracePeriodSeconds"])
            else:
                assert self.workers[name].is_running(), f"{name} has exited by itself"

    def start(self, name: str, spec: Json) -> None:
        # A Pod without a node would be deleted without its grace period.
        self.kubernetes.call("POST", f"{PODS}/{name}/binding", {"metadata": {"name": name}, "target": {"name": "test"}})
        [container] = spec["containers"]
        command, *flags = [argument for argument in container["args"] if not argument.startswith(REPLACED_FLAGS)]
        flags += [HTTP, f"--join={self.voters}", "--browser=none"]
        worker = self.workers[name] = Node(*flags, command=command, logs=self.logs)
        for probe in ("livenessProbe", "readinessProbe"):
            wait_for(probe, lambda: worker.call("GET", container[probe]["httpGet"]["path"]).status == 200)
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        self.kubernetes.call("PATCH", f"{PODS}/{name}/status", {"status": status})
        self.record(f"{name} is ready")

    def stop(self, name: str, grace_seconds: int) -> None:
        worker = self.workers[name]
        if name not in self.deadlines:
            self.deadlines[name] = time.monotonic() + grace_seconds
            worker.process.terminate()
        if worker.is_running():
            assert time.monotonic() < self.deadlines[name], f"{name} has outlived its grace period"
            return
        assert worker.process.returncode == CLEAN_STOP, f"{name} has exited with {worker.process.returncode}"
        self.kubernetes.call("DELETE", f"{PODS}/{name}?gracePeriodSeconds=0")
        del self.workers[name]
        self.record(f"{name} has left")

    def record(self, event: str) -> None:
        self.history.append(len(self.workers))
        print(f"{time.monotonic() - self.started:4.0f} s: {event}; workers: {len(self.workers)}", flush=True)
