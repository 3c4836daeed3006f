"""Runs the binary under test and other programs."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from .checks import TIMEOUT, T, equal, wait_for
from .process_tree import Process, descendants
from .resources import cleanup, temporary_directory
from .watchdog import watched_group


class Child:
    """A running program. It and its descendants are killed when the test ends."""

    def __init__(self, *command: object, environment: dict[str, str] | None = None, cwd: Path | None = None) -> None:
        self.directory = temporary_directory()
        self.seen: set[Process] = set()
        self.cwd = cwd
        self.environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        self.environment |= {"TMPDIR": str(self.directory), **(environment or {})}
        self.spawn(*command)
        cleanup.callback(self.kill)

    def spawn(self, *command: object) -> None:
        with open(self.directory / "stdout", "w") as stdout, open(self.directory / "stderr", "w") as stderr:
            self.process = subprocess.Popen(
                list(map(str, command)),
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                env=self.environment,
                cwd=self.cwd,
                process_group=watched_group(),
            )

    @property
    def stdout(self) -> str:
        return (self.directory / "stdout").read_text()

    @property
    def stderr(self) -> str:
        return (self.directory / "stderr").read_text(errors="replace")

    def is_running(self) -> bool:
        return self.process.poll() is None

    def descendants(self) -> list[Process]:
        found = descendants(self.process.pid) if self.is_running() else []
        self.seen.update(found)
        return found

    def wait_for(self, what: str, condition: Callable[[], T | None], timeout: float = TIMEOUT) -> T:
        def check() -> T | None:
            assert self.is_running(), f"exit code {self.process.returncode} before {what}:\n{self.stderr}"
            return condition()

        return wait_for(what, check, timeout)

    def finish(self, code: int | None = 0, timeout: float = TIMEOUT) -> "Child":
        """Waits for the exit, and checks its code unless that is None."""
        try:
            actual = self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"still running after {timeout} s:\n{self.stderr}") from None
        assert code in (None, actual), f"exit code {actual}, expected {code}:\n{self.stderr}"
        return self

    def expect_no_survivors(self) -> None:
        with suppress(AssertionError):
            wait_for("the processes to end", lambda: not any(map(Process.is_alive, self.seen)), 15)
        equal([(process.status()[:1], process.command[:90]) for process in self.seen if process.is_alive()], [])

    def kill(self) -> None:
        self.descendants()
        self.process.kill()
        self.process.wait()
        # A shell that outlived its child for a moment would run its next command.
        for process in self.seen:
            process.signal(signal.SIGSTOP)
        for process in self.seen:
            process.signal(signal.SIGKILL)
        wait_for("killed processes to end", lambda: not any(map(Process.is_alive, self.seen)))


def use_binary(path: str) -> None:
    """Chooses the binary of a script, and drops the variables that would change its default settings."""
    found = shutil.which(path) or sys.exit(f"cannot run {path}; check the path, or build it with `node/run --version`")
    for name in list(os.environ):
        # DOLOMEDES_*_ENV locate the tools of the tests, and DOLOMEDES_SABOTAGE selects a planted bug.
        if name.startswith(("OTEL_", "DOLOMEDES_")) and not name.endswith(("_ENV", "_SABOTAGE")):
            del os.environ[name]
    os.environ["DOLOMEDES_BIN"] = os.path.abspath(found)
    # The scripts judge the results themselves.
    os.environ["DOLOMEDES_ALLOW_INCOMPLETE"] = "1"


def binary() -> str:
    return os.environ["DOLOMEDES_BIN"]


def dolomedes(*arguments: object) -> Child:
    return Child(binary(), *arguments)


def output_of(*arguments: object, timeout: float = TIMEOUT) -> str:
    """The output of a `dolomedes` command that must succeed."""
    return dolomedes(*arguments).finish(timeout=timeout).stdout.strip()
