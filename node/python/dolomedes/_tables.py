"""Converts items to the tables of Arrow and pandas."""

import itertools
import json
import typing
import warnings
from collections.abc import Iterable, Mapping
from datetime import date, datetime
from decimal import Decimal
from typing import Any

from ._results import Item

# The parsed lines of items.
Lines = Iterable[Mapping[str, Any]]
# So few lines are freed while they are in the processor's cache, and before the garbage collector gets to them.
BATCH_ITEMS = 100
# The names of a declared type in Arrow and in pandas.
NAMES = {
    int: ("int64", "int64"),
    float: ("float64", "float64"),
    bool: ("bool", "bool"),
    str: ("string", "str"),
    date: ("date32", "datetime64[us]"),
    datetime: ("timestamp[us]", "datetime64[us]"),
}


def convert(value: Any, kind: Any) -> Any:
    """The value as its declared type. Fails if that would lose some of it."""
    if isinstance(value, list) and typing.get_args(kind):
        return [convert(member, typing.get_args(kind)[0]) for member in value]
    if type(value) in (int, float):
        if kind is Decimal:
            return Decimal(repr(value))
        if kind in (int, float):
            if kind(value) != value:
                raise ValueError(f"it has the value {value}")
            return kind(value)
    if isinstance(value, str) and kind in (date, datetime):
        # A date with a time of day is no valid date.
        return kind.fromisoformat(value)
    return value


def columns(items: Lines, fields: Mapping[str, Any]) -> dict[str, list[Any]]:
    table: dict[str, list[Any]] = {name: [] for name in fields}
    urls: list[str] = []
    remaining = iter(items)
    while batch := list(itertools.islice(remaining, BATCH_ITEMS)):
        rows = [item["data"] for item in batch]
        for name in dict.fromkeys(itertools.chain.from_iterable(rows)):
            if name not in table:
                table[name] = [None] * len(urls)
        for name, values in table.items():
            values += [row.get(name) for row in rows]
        urls += [item["url"] for item in batch]

    for name, kind in fields.items():
        try:
            converted = [convert(value, kind) for value in table[name]]
            if len({value.tzinfo is None for value in converted if isinstance(value, datetime)}) > 1:
                raise ValueError("only some of its times have a time zone")
            table[name] = converted
        except ValueError as error:
            warnings.warn(f"the column {name} cannot have its declared type: {error}", RuntimeWarning, stacklevel=4)
    url_column = "_url"
    while url_column in table:
        url_column += "_"
    return {**table, url_column: urls}


def arrow_type(kind: Any) -> Any:
    import pyarrow

    if typing.get_origin(kind) in (list, set):
        return pyarrow.list_(arrow_type(typing.get_args(kind)[0]))
    if kind is Decimal:
        return pyarrow.decimal128(38, 9)
    return pyarrow.type_for_alias(NAMES[kind][0] if isinstance(kind, type) and kind in NAMES else "null")


def lines_of(items: Iterable[Item]) -> Lines:
    return ({"url": item.url, "data": item.data} for item in items)


def to_arrow(items: Iterable[Item], fields: Mapping[str, Any] | None = None) -> Any:
    """A `pyarrow.Table` with a column for each field, and `_url`. `fields` gives their types. A column of mixed types holds JSON text."""
    return arrow_table(lines_of(items), fields or {})


def to_pandas(items: Iterable[Item], fields: Mapping[str, Any] | None = None) -> Any:
    """The same as a `pandas.DataFrame`."""
    return data_frame(lines_of(items), fields or {})


def arrow_table(items: Lines, fields: Mapping[str, Any]) -> Any:
    import pyarrow

    arrays = {}
    for name, values in columns(items, fields).items():
        is_empty = all(value in (None, []) for value in values) and (name in fields or not values)
        try:
            arrays[name] = pyarrow.array(values, arrow_type(fields.get(name, str)) if is_empty else None)
        except (pyarrow.ArrowException, OverflowError):
            arrays[name] = pyarrow.array([None if value is None else json.dumps(value, default=str) for value in values])
    return pyarrow.table(arrays)


def data_frame(items: Lines, fields: Mapping[str, Any]) -> Any:
    import pandas

    series = {}
    for name, values in columns(items, fields).items():
        types = set(map(type, values))
        found = types - {type(None)}
        kind = fields.get(name, None if values else str)
        has_gaps = found != types
        if has_gaps and (found == {int} or (found == {bool} and kind is bool)):
            # By default, a missing value turns integers into floats, which rounds large ids.
            series[name] = pandas.array(values)
        elif has_gaps and not found and kind in (int, bool, str):
            series[name] = pandas.array(values, {int: "Int64", bool: "boolean", str: "string"}[kind])
        elif found <= {date} and isinstance(kind, type) and kind in NAMES:
            series[name] = pandas.Series(values, dtype=NAMES[kind][1])
        else:
            series[name] = pandas.Series(values, dtype=object if kind is int and float in found else None)
    return pandas.DataFrame(series)
