"""Repeats actions side by side, and collects their failures, so that one does not hide the other results of a long run."""

import threading
import time
import traceback
from collections.abc import Callable

from kit import cleanup


class Timeline:
    def __init__(self, seconds: float):
        self.seconds = seconds
        self.started = time.monotonic()
        self.threads: list[threading.Thread] = []
        self.failures: list[str] = []
        self.aborted = threading.Event()
        cleanup.callback(self.join)
        cleanup.callback(self.aborted.set)

    def elapsed(self) -> float:
        return time.monotonic() - self.started

    def say(self, text: str) -> None:
        print(f"{time.strftime('%T', time.gmtime())} {self.elapsed():5.0f} s: {text}\n", end="", flush=True)

    def attempt(self, action: Callable[[], object]) -> None:
        try:
            action()
        except Exception as error:
            self.failures.append(f"at {self.elapsed():.0f} s: {error!r:.300}")
            self.say(f"FAILED\n{traceback.format_exc()}")

    def every(self, seconds: float, action: Callable[[], object], first: float = 0, until: float | None = None) -> None:
        def repeat() -> None:
            due = first
            while due < (until or self.seconds) and not self.aborted.wait(due - self.elapsed()):
                self.attempt(action)
                due = max(due + seconds, self.elapsed())

        self.threads.append(threading.Thread(target=repeat, daemon=True))
        self.threads[-1].start()

    def join(self) -> None:
        for thread in self.threads:
            thread.join()
