"""Finds, measures and reaps the descendants of this process, including orphans. Needs Linux."""

import ctypes
import os
import re
import signal
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Process:
    pid: int
    parent: int
    name: str
    state: str

    def read(self, file: str) -> str:
        """A file of /proc/PID, or nothing if the process has exited."""
        try:
            return Path(f"/proc/{self.pid}/{file}").read_text(errors="replace")
        except OSError:
            return ""

    def pss_mib(self) -> float:
        match = re.search(r"^Pss:\s+(\d+)", self.read("smaps_rollup"), re.MULTILINE)
        return int(match[1]) / 1024 if match else 0

    def send(self, number: signal.Signals) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)

    def __str__(self) -> str:
        return f"{self.name} (pid {self.pid}, state {self.state})"


def adopt_orphans() -> None:
    """Makes this process, instead of init, the parent of any descendant whose parent exits."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0))):
        raise OSError(ctypes.get_errno(), "cannot become a child subreaper")


def descendants(root: int | None = None) -> list[Process]:
    children = defaultdict(list)
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError, ValueError):
            head, _, tail = Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")
            state, parent = tail.split()[:2]
            children[int(parent)].append(Process(int(pid), int(parent), head.partition("(")[2], state))
    found = children.pop(root or os.getpid(), [])
    for process in found:
        found += children.pop(process.pid, [])
    return found


def reap(except_pid: int | None = None) -> None:
    for process in descendants():
        if process.parent == os.getpid() and process.pid != except_pid:
            os.waitpid(process.pid, os.WNOHANG)


def end_descendants(grace_seconds: float) -> list[Process]:
    """Waits for all descendants to exit. Kills and returns those that are left after the grace period."""
    deadline = time.monotonic() + grace_seconds
    left: list[Process] = []
    while True:
        reap()
        if not (processes := descendants()):
            return left
        if time.monotonic() >= deadline:
            left = left or processes
            for process in processes:
                process.send(signal.SIGKILL)
        time.sleep(POLL_SECONDS)
