"""Records the file operations of a process with strace."""

import os
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from kit import Child, wait_for

TIMEOUT = 120
# A `?` marks the calls that some architectures lack.
TRACED = (
    "?open,openat,close,fcntl,lseek,write,pwrite64,ftruncate,fsync,fdatasync,"
    "?mkdir,mkdirat,?rename,?renameat,renameat2,?link,linkat,?unlink,unlinkat,?rmdir"
)
LINE = re.compile(r"(\d+) +([\d.]+) (?:<\.\.\. (\w+) resumed>|(\w+)\()")
UNFINISHED = " <unfinished ...>"


@dataclass
class Call:
    """The start or the successful end of a system call."""

    time: float
    process: int
    thread: int
    name: str
    arguments: list[str]
    # None at the start.
    result: int | None


def unquote(argument: str) -> bytes:
    return bytes.fromhex(argument.strip('"').replace("\\x", ""))


class Recorder:
    """Runs commands one after the other, and collects their calls."""

    def __init__(self, scratch: Path) -> None:
        self.trace = scratch / "trace"
        self.calls: list[Call] = []

    def run(self, command: list[str]) -> None:
        with self.running(command) as strace:
            strace.finish(timeout=TIMEOUT)

    @contextmanager
    def running(self, command: list[str]) -> Iterator[Child]:
        """Kills the command at the end of the block, unless it has exited."""
        options = ["-f", "--seccomp-bpf", "-ttt", "-xx", "-s", "16777216", "-e", f"trace={TRACED}", "-o", str(self.trace)]
        strace = Child("strace", *options, *command)
        yield strace
        if strace.is_running():
            self.kill_between_calls()
            strace.finish(None, TIMEOUT)
        self.calls.extend(self.parse(strace.process.pid))

    def kill_between_calls(self) -> None:
        """A call that the kill interrupts would have an unknown result, so all threads are stopped first."""
        with self.trace.open() as trace:
            process = int(trace.readline().split()[0])
        os.kill(process, signal.SIGSTOP)

        def has_stopped() -> bool:
            stopped = re.findall(r"^(\d+) +\S+ --- stopped by", self.trace.read_text(), re.MULTILINE)
            return set(os.listdir(f"/proc/{process}/task")) <= set(stopped)

        wait_for("the process to stop", has_stopped, TIMEOUT)
        os.kill(process, signal.SIGKILL)

    def parse(self, process: int) -> Iterator[Call]:
        running: dict[int, list[str]] = {}
        for line in self.trace.read_text().splitlines():
            match = LINE.match(line)
            if not match:
                continue
            thread = int(match[1])
            at = float(match[2])
            name = match[3] or match[4]
            text, _, result = line[match.end() :].removesuffix(UNFINISHED).partition(" = ")
            if match[4]:
                running[thread] = text.rstrip(") ").split(", ")
                yield Call(at, process, thread, name, running[thread], None)
            if result.isdigit():
                yield Call(at, process, thread, name, running[thread], int(result))
