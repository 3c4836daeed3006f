"""Items, pages and summaries."""

import json
import warnings
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import IO, TYPE_CHECKING, Any

from ._errors import DolomedesError, IncompleteError, IncompleteWarning
from ._flags import with_keywords
from ._page import Page

if TYPE_CHECKING:
    from parsel import Selector, SelectorList

BATCH_BYTES = 64 << 10


def read_lines(file: IO[bytes]) -> Iterator[dict[str, Any]]:
    """Parses JSON Lines in batches, which takes half the time of one call for each."""
    while lines := file.readlines(BATCH_BYTES):
        yield from json.loads(b"[" + b",".join(lines) + b"]")


@dataclass(frozen=True)
class Item:
    """A line of items.jsonl."""

    url: str
    data: dict[str, Any]
    rule: str
    """The name of its callback or rule."""
    id: str
    errors: list[dict[str, str]]
    change: str | None
    """In a recrawl: `new`, `changed`, `unchanged` or `gone`."""
    record: dict[str, Any] = field(repr=False)
    """The whole line."""

    @classmethod
    def of(cls, line: dict[str, Any]) -> "Item":
        return cls(line["url"], line["data"], line["rule"], line["id"], line["errors"], line.get("change"), line)


@dataclass(frozen=True)
class Change:
    """An item that a round has published as `new`, `changed` or `gone`."""

    change: str
    id: str
    url: str
    data: dict[str, Any]
    """The item after the change, or its last values if it is gone."""
    fields: dict[str, dict[str, Any]]
    """The `old` and the `new` value of each field that has changed."""
    previous_id: str | None
    round: int
    cursor: str
    """Pass it to `changes` to go on behind this change."""
    record: dict[str, Any] = field(repr=False)
    """The whole line."""

    @classmethod
    def of(cls, line: dict[str, Any], cursor: str) -> "Change":
        return cls(line["change"], line["id"], line["url"], line["data"], line["fields"], line.get("previous_id"), line["round"], cursor, line)


@dataclass(frozen=True)
class Document:
    """A line of pages.jsonl."""

    url: str
    status: int | None
    error: str | None
    title: str | None
    content: str | None = field(repr=False)
    """Set with the option `content`."""
    record: dict[str, Any] = field(repr=False)
    """The whole line."""
    items: list[Item] = field(default_factory=list, repr=False)
    """Only `scrape` sets them."""

    @classmethod
    def of(cls, line: dict[str, Any]) -> "Document":
        return cls(line["url"], line["status"], line["error"], line["title"], line.get("content"), line)

    @property
    def page(self) -> Page:
        """After `scrape`, the response as a callback gets it."""
        page: Page | None = vars(self).get("_page")
        if page is None:
            raise DolomedesError("this record has no response; for selectors, use scrape")
        return page

    def css(self, query: str) -> "SelectorList[Selector]":
        return self.page.css(query)

    def xpath(self, query: str, **variables: Any) -> "SelectorList[Selector]":
        return self.page.xpath(query, **variables)


@dataclass(frozen=True)
class Summary:
    """How a crawl or a job has ended."""

    complete: bool
    shortfalls: list[dict[str, Any]]
    """Each has a `kind`, a `count`, a `url`, a `cause` and a `remedy`."""
    record: dict[str, Any] = field(repr=False)
    """All of `crawl --json`, or of the job's status."""

    @classmethod
    def of(cls, record: dict[str, Any]) -> "Summary":
        shortfalls = [{**it, "remedy": with_keywords(it["remedy"])} for it in record.get("shortfalls") or []]
        return cls(record.get("complete") is True, shortfalls, record)

    def __str__(self) -> str:
        if self.complete:
            return "complete"
        lines = ["incomplete" if self.shortfalls else "incomplete: it was stopped before its end"]
        for shortfall in self.shortfalls:
            lines.append(f"  {shortfall['count']} {shortfall['kind']}: {shortfall['cause']}")
            if shortfall["url"]:
                lines.append(f"    such as {shortfall['url']}")
            how = "job.refresh()" if "state" in self.record else "retry_failed=True"
            retry = f"; then retry the failed pages ({how})" if shortfall["retryable"] else ""
            lines.append(f"    {shortfall['remedy']}{retry}")
        lines += [f"  {site['site']} is {site['state']}: {site['cause']}" for site in self.record.get("sites") or []]
        return "\n".join(lines)

    def report(self, strict: bool) -> None:
        # A result that ends at the user's own budget is all that was asked for.
        if self.complete or [it["kind"] for it in self.shortfalls] == ["budget_reached"]:
            return
        if strict:
            raise IncompleteError(str(self))
        # Without a registry, a second crawl that ends alike warns again.
        warnings.warn_explicit(str(self), IncompleteWarning, "dolomedes", 0)
