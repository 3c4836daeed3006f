"""Records the file operations of a process with strace."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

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


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.005)


def unquote(argument: str) -> bytes:
    return bytes.fromhex(argument.strip('"').replace("\\x", ""))


class Recorder:
    """Runs commands one after the other, and collects their calls."""

    def __init__(self, scratch: Path) -> None:
        self.trace = scratch / "trace"
        self.log = scratch / "log"
        self.calls: list[Call] = []

    def run(self, command: list[str]) -> None:
        with self.running(command) as strace:
            if strace.wait(TIMEOUT):
                raise RuntimeError(f"{command} failed: {self.log.read_text()}")

    @contextmanager
    def running(self, command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
        """Kills the command at the end of the block, unless it has exited."""
        options = ["-f", "--seccomp-bpf", "-ttt", "-xx", "-s", "16777216", "-e", f"trace={TRACED}", "-o", str(self.trace)]
        with self.log.open("w") as log:
            strace = subprocess.Popen(["strace", *options, *command], stdout=log, stderr=log, start_new_session=True)
        try:
            yield strace
            if strace.poll() is None:
                self.kill_between_calls()
                strace.wait(TIMEOUT)
        finally:
            if strace.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(strace.pid, signal.SIGKILL)
                strace.wait()
        self.calls.extend(self.parse(strace.pid))

    def kill_between_calls(self) -> None:
        """A call that the kill interrupts would have an unknown result, so all threads are stopped first."""
        with self.trace.open() as trace:
            process = int(trace.readline().split()[0])
        os.kill(process, signal.SIGSTOP)

        def has_stopped() -> bool:
            stopped = re.findall(r"^(\d+) +\S+ --- stopped by", self.trace.read_text(), re.MULTILINE)
            return set(os.listdir(f"/proc/{process}/task")) <= set(stopped)

        wait_until("the process has stopped", has_stopped)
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
