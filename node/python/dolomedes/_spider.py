"""Turns start URLs and callbacks into seeds and a rule file."""

import json
import math
import tempfile
import warnings
from collections.abc import Iterable
from dataclasses import dataclass
from typing import IO, Any

from ._callbacks import Callbacks
from ._page import Callback, Request

Start = str | Request | Iterable[str | Request]

# Of a crawl on this machine, so much of the seeds is on the command line, and of the requests in the rules. The rest is in files.
INLINE_BYTES = 200 << 10
# The start requests with which later ones are compared.
MAX_COMPARED = 100_000


class Entries:
    """The seeds or the requests of a start, in memory up to `room` bytes."""

    def __init__(self, room: float) -> None:
        self.inline: list[Any] = []
        self.file: IO[str] | None = None
        self._room = room

    def __bool__(self) -> bool:
        return bool(self.inline or self.file)

    def __del__(self) -> None:
        if self.file:
            self.file.close()

    def add(self, entry: Any, line: str) -> None:
        self._room -= len(line)
        if self._room >= 0:
            self.inline.append(entry)
            return
        self.file = self.file or tempfile.TemporaryFile("w", encoding="utf-8")
        self.file.write(line + "\n")


class Duplicates:
    """Notices start requests that differ only in their carried values, of which the crawl makes one."""

    def __init__(self) -> None:
        self._carried: dict[int, int] = {}
        self.count = 0

    def add(self, request: dict[str, Any]) -> None:
        if "repeat" in request or "carried" not in request:
            return
        identity, carried = hash(repr({**request, "carried": None})), hash(repr(request["carried"]))
        self.count += self._carried.get(identity, carried) != carried
        if len(self._carried) < MAX_COMPARED:
            self._carried.setdefault(identity, carried)


@dataclass
class Spider:
    seeds: Entries
    requests: Entries
    callbacks: Callbacks
    rules: str | None
    """The text of a rule file, unless the user has one or there are no callbacks."""


def prepare(
    start: Start,
    parse: Callback | None,
    callbacks: Iterable[Callback],
    *,
    follow_only: bool,
    has_rules: bool,
    handler: str = "default",
    seed_room: float = math.inf,
    request_room: float = math.inf,
) -> Spider:
    named: dict[Callback | str, None] = {}

    def name_of(callback: Callback | str) -> str:
        named[callback] = None
        return getattr(callback, "__name__", str(callback))

    seeds, requests = Entries(seed_room), Entries(request_room)
    has_plain_requests = False
    duplicates = Duplicates()
    for entry in [start] if isinstance(start, str | Request) else start:
        if isinstance(entry, Request):
            described = entry.describe(name_of)
            requests.add(described, json.dumps(described))
            duplicates.add(described)
            has_plain_requests |= entry.callback is None
        elif isinstance(entry, str):
            seeds.add(entry, entry.strip())
        else:
            raise TypeError("a crawl starts from URLs as strings, or from requests")
    if duplicates.count:
        text = f"start requests that repeat another with other carried values are left out ({duplicates.count}); pass repeat=True to make them"
        warnings.warn(text, RuntimeWarning, stacklevel=3)

    found = Callbacks([*([parse] if parse else []), *(it for it in named if callable(it)), *callbacks])
    for callback in named:
        found.name_of(callback)

    if has_rules:
        if parse or requests or follow_only:
            raise TypeError(
                "with a rule file or `extract`, write `call`, `start` and `follow-only` in a rule file, and pass its functions as callbacks=[...]"
            )
        return Spider(seeds, requests, found, None)
    if not found.by_name:
        if requests or follow_only:
            raise TypeError("requests and follow_only need a callback; pass parse=...")
        return Spider(seeds, requests, found, None)
    rules = found.rules(found.name_of(parse) if parse else None, handler)
    has_plain_pages = seeds or has_plain_requests
    if has_plain_pages and not parse and not any("match" in rule for rule in rules):
        raise TypeError("no callback would get the start pages; pass parse=...")
    file: dict[str, Any] = {"follow-only": follow_only, "rules": rules}
    if requests.inline:
        file["requests"] = requests.inline
    # The comment makes the items' `rules_version` follow the code.
    return Spider(seeds, requests, found, f"# code {found.version}\n{as_yaml(file)}\n")


def as_yaml(value: Any) -> str:
    """JSON, in which characters that YAML forbids are escaped, but none as a surrogate pair."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else f"\\U{ord(char):08x}" for char in text)
