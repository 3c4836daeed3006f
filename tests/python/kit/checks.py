"""Assertions, and waiting for a condition with a deadline."""

import time
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

T = TypeVar("T")
TIMEOUT = 90  # In seconds.
MAX_INTERVAL = 0.4


def wait_for(what: str, condition: Callable[[], T | None], timeout: float = TIMEOUT, interval: float = 0.05) -> T:
    """Returns the first true value of `condition`."""
    begun = asked = time.monotonic()
    while not (value := condition()):
        cost, waited = time.monotonic() - asked, time.monotonic() - begun
        assert waited < timeout, f"timed out waiting for {what}"
        # A condition that runs a command would otherwise keep a core busy for the whole wait.
        time.sleep(max(interval, min(8 * cost, waited / 4, MAX_INTERVAL)))
        asked = time.monotonic()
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
