"""Assertions, and waiting for a condition with a deadline."""

import time
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

T = TypeVar("T")
TIMEOUT = 90  # In seconds.


def wait_for(what: str, condition: Callable[[], T | None], timeout: float = TIMEOUT, interval: float = 0.05) -> T:
    """Returns the first true value of `condition`."""
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(interval)
    return value


def equal(actual: object, expected: object) -> None:
    assert actual == expected, f"expected {expected!r:.1000}, got {actual!r:.1000}"


def contains(text: str, *present: str, but_not: Iterable[str] = ()) -> None:
    for part in present:
        assert part in (text or ""), f"{part!r} is not in {text!r:.1000}"
    for part in but_not:
        assert part not in text, f"{part!r} is in {text!r:.1000}"


def each_once(actual: Iterable[Any], expected: Iterable[Any]) -> None:
    found, wanted = Counter(actual), Counter(set(expected))
    missing, extra = sorted(wanted - found), sorted(found - wanted)
    assert not missing and not extra, f"{len(missing)} missing: {missing[:8]}; {len(extra)} extra: {extra[:8]}"
