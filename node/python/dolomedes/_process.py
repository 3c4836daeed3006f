"""Runs `dolomedes crawl` as a child that ends with this process."""

import json
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import threading
from collections import deque
from collections.abc import Sequence
from typing import IO, Any

from ._errors import DolomedesError
from ._flags import with_keywords


def binary() -> str:
    """The one of the wheel comes before any on the PATH."""
    if path := os.environ.get("DOLOMEDES_BIN"):
        return path
    package = os.path.dirname(__file__)
    places = [sysconfig.get_path("scripts"), sysconfig.get_path("scripts", "posix_user"), f"{package}/../bin"]
    path = shutil.which("dolomedes", path=os.pathsep.join([*places, os.environ.get("PATH", "")]))
    if path is None:
        raise DolomedesError("the program `dolomedes` is missing; install the wheel, or name it in DOLOMEDES_BIN")
    return path


class MemoryFile:
    """A file without a name, which vanishes with this process. Its children read it at `path`."""

    def __init__(self, content: bytes) -> None:
        self._file = open(os.memfd_create("dolomedes"), "wb")
        self._file.write(content)
        self._file.flush()
        self.descriptor = self._file.fileno()
        self.path = f"/proc/self/fd/{self.descriptor}"

    def close(self) -> None:
        self._file.close()


class Crawler:
    def __init__(self, arguments: Sequence[str], descriptors: Sequence[int]) -> None:
        self.has_output = threading.Event()
        """Set once the output files hold only committed records."""
        self.has_ended = threading.Event()
        self.summary: dict[str, Any] | None = None
        self._last_lines: deque[str] = deque(maxlen=20)
        # On a terminal, the crawler draws its progress itself.
        is_terminal = sys.stderr is sys.__stderr__ and os.isatty(2)
        try:
            # In a session of its own, Ctrl-C reaches it only through `stop`.
            self._process = subprocess.Popen(
                [binary(), "crawl", "--parent", "--json", *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=None if is_terminal else subprocess.PIPE,
                pass_fds=descriptors,
                start_new_session=True,
            )
        except OSError as error:
            raise DolomedesError(f"cannot start the crawler: {error}; pass a long list of URLs as seeds=FILE") from error
        self._threads = [threading.Thread(target=self._read_output, args=[self._process.stdout], daemon=True)]
        if self._process.stderr:
            self._threads.append(threading.Thread(target=self._show_messages, args=[self._process.stderr], daemon=True))
        for thread in self._threads:
            thread.start()

    def _read_output(self, output: IO[bytes]) -> None:
        with output:
            for line in output:
                if line.strip() and line.endswith(b"\n"):
                    self.summary = json.loads(line)
                self.has_output.set()
        self.has_ended.set()

    def _show_messages(self, messages: IO[bytes]) -> None:
        with messages:
            for line in messages:
                text = line.decode(errors="replace")
                if text.startswith(("warning: ", "dolomedes: ", "error: ", "--keep ", "the last run ")):
                    text = with_keywords(text)
                self._last_lines.append(text)
                try:
                    print(text, end="", file=sys.stderr, flush=True)
                except (OSError, ValueError):  # The crawler must not block on a closed stream.
                    continue

    def stop(self, at_once: bool = False) -> None:
        """Lets it finish its requests. A further Ctrl-C ends it at once, which loses nothing either."""
        try:
            if not self.has_ended.is_set():
                self._process.send_signal(signal.SIGKILL if at_once else signal.SIGINT)
            self._process.wait()
        finally:
            self._process.kill()
            self._process.wait()
            if self._process.stdin:
                self._process.stdin.close()
            for thread in self._threads:
                # A program that a callback has detached may keep the pipe open.
                thread.join(timeout=5)

    def failure(self) -> DolomedesError | None:
        """Call it after `stop`."""
        code = self._process.returncode
        # The summary says what an incomplete result lacks.
        if code in (0, 3):
            return None
        if code < 0 or code > 128:
            return DolomedesError(f"the crawler was stopped by signal {abs(code) % 128}; run it again to resume")
        lines = "".join(self._last_lines)
        _, found, message = lines.rpartition("dolomedes: ")
        message = message if found else lines
        return DolomedesError(with_keywords(message.strip()) or f"the crawler has failed with exit code {code}; see its message above")
