"""Items, pages and summaries, and their conversion to tables."""

import json
import warnings
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from ._errors import IncompleteError, IncompleteWarning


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
        return cls(record.get("complete") is True, record.get("shortfalls") or [], record)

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
        return "\n".join(lines)

    def report(self, strict: bool) -> None:
        if self.complete:
            return
        if strict:
            raise IncompleteError(str(self))
        # Without a registry, a second crawl that ends alike warns again.
        warnings.warn_explicit(str(self), IncompleteWarning, "dolomedes", 0)


def columns(items: Iterable[Item]) -> dict[str, list[Any]]:
    table: dict[str, list[Any]] = {}
    urls: list[str] = []
    for item in items:
        for name in item.data:
            if name not in table:
                table[name] = [None] * len(urls)
        for name, values in table.items():
            values.append(item.data.get(name))
        urls.append(item.url)
    url_column = "_url"
    while url_column in table:
        url_column += "_"
    return {**table, url_column: urls}


def to_arrow(items: Iterable[Item]) -> Any:
    """A `pyarrow.Table` with a column for each field, and `_url`. A column of mixed types holds JSON text."""
    import pyarrow

    arrays = {}
    for name, values in columns(items).items():
        try:
            arrays[name] = pyarrow.array(values)
        except (pyarrow.ArrowException, OverflowError):
            arrays[name] = pyarrow.array([None if value is None else json.dumps(value) for value in values])
    return pyarrow.table(arrays)


def to_pandas(items: Iterable[Item]) -> Any:
    """The same as a `pandas.DataFrame`."""
    import pandas

    table: Mapping[str, list[Any]] = columns(items)
    series = {}
    for name, values in table.items():
        # By default, a missing value turns integers into floats, which rounds large ids.
        has_gaps = {type(value) for value in values} == {int, type(None)}
        series[name] = pandas.array(values) if has_gaps else values
    return pandas.DataFrame(series)
