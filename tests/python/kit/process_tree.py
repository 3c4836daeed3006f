"""Finds, measures and reaps processes through Linux's /proc."""

import ctypes
import os
import re
import signal
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
POLL_SECONDS = 0.05


def read(pid: int, file: str) -> str:
    """A file of /proc/PID, or nothing if the process has exited."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/{file}").read_text(errors="replace")
    return ""


def process_status(pid: int) -> list[str]:
    """The fields of /proc/PID/stat after the name."""
    return read(pid, "stat").rpartition(")")[2].split()


def cpu_seconds(pid: int, with_reaped_children: bool = False) -> float:
    """User and system time of all threads, including those that have exited."""
    ticks = process_status(pid)[11 : 15 if with_reaped_children else 13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class Process:
    pid: int
    started: str  # Tells the process from a later one with the same id.
    parent: int = field(compare=False)
    command: str = field(compare=False)

    def status(self) -> list[str]:
        status = process_status(self.pid)
        return status if status and status[19] == self.started else []

    def is_alive(self) -> bool:
        return self.status()[:1] not in ([], ["Z"], ["X"])

    def is_stopped(self) -> bool:
        return self.status()[:1] == ["T"]

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.pid)

    def pss_mib(self) -> float:
        match = re.search(r"^Pss:\s+(\d+)", read(self.pid, "smaps_rollup"), re.MULTILINE)
        return int(match[1]) / 1024 if match else 0

    def is_renderer(self) -> bool:
        return "--type=renderer" in self.command

    def is_browser(self) -> bool:
        """Whether this is Chromium's main process, as opposed to a child or a wrapper script."""
        program = Path(self.command.partition(" ")[0]).name
        return "chrom" in program and "crashpad" not in program and "--type=" not in self.command

    def signal(self, number: int) -> None:
        if self.status():
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def __str__(self) -> str:
        return f"{self.command:.90} (pid {self.pid})"


def all_processes() -> list[Process]:
    found = []
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        if status := process_status(pid):
            found.append(Process(pid, status[19], int(status[1]), read(pid, "cmdline").replace("\0", " ")))
    return found


def adopt_orphans() -> None:
    """Makes this process, instead of init, the parent of any descendant whose parent exits."""
    if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0))):
        raise OSError(ctypes.get_errno(), "cannot become a child subreaper")


def descendants(root: int | None = None) -> list[Process]:
    """The descendants of `root` or of this process, with parents before their children."""
    children = defaultdict(list)
    for process in all_processes():
        children[process.parent].append(process)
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
                process.signal(signal.SIGKILL)
        time.sleep(POLL_SECONDS)
