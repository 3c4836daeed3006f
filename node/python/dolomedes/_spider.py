"""Turns start URLs and callbacks into seeds and a rule file."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from ._callbacks import Callbacks
from ._page import Callback, Request

Start = str | Request | Iterable[str | Request]


@dataclass
class Spider:
    seeds: list[str]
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
) -> Spider:
    entries = [start] if isinstance(start, str | Request) else list(start)
    requests = [entry for entry in entries if isinstance(entry, Request)]
    seeds = [entry for entry in entries if not isinstance(entry, Request)]
    if not all(isinstance(seed, str) for seed in seeds):
        raise TypeError("a crawl starts from URLs as strings, or from requests")
    given = [parse] if parse else []
    given += [request.callback for request in requests if callable(request.callback)]
    found = Callbacks([*given, *callbacks])
    if has_rules:
        if parse or requests or follow_only:
            raise TypeError(
                "with a rule file, write `call`, `start` and `follow-only` there, and pass its functions as callbacks=[...]"
            )
        return Spider(seeds, found, None)
    if not found.by_name:
        if requests or follow_only:
            raise TypeError("requests and follow_only need a callback; pass parse=...")
        return Spider(seeds, found, None)
    rules = found.rules(found.name_of(parse) if parse else None, handler)
    has_plain_pages = seeds or any(request.callback is None for request in requests)
    if has_plain_pages and not parse and not any("match" in rule for rule in rules):
        raise TypeError("no callback would get the start pages; pass parse=...")
    file: dict[str, Any] = {"follow-only": follow_only, "rules": rules}
    if requests:
        file["requests"] = [request.describe(found.name_of) for request in requests]
    # The comment makes the items' `rules_version` follow the code.
    return Spider(seeds, found, f"# code {found.version}\n{as_yaml(file)}\n")


def as_yaml(value: Any) -> str:
    """JSON, in which characters that YAML forbids are escaped, but none as a surrogate pair."""
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else f"\\U{ord(char):08x}" for char in text)
