"""Turns the values that callbacks yield into JSON values, without changing any in silence."""

import dataclasses
import enum
import math
from collections.abc import Mapping
from datetime import date, time
from decimal import Decimal
from os import PathLike, fspath
from typing import Any
from uuid import UUID

INTEGERS = range(-(2**63), 2**64)


def members_of(value: Any) -> Mapping[Any, Any] | None:
    """The fields of a dict, a dataclass, a pydantic model or an attrs object."""
    kind = type(value)
    if isinstance(value, Mapping):
        return value
    if dataclasses.is_dataclass(kind):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if hasattr(kind, "model_fields"):
        return dict(value.model_dump(mode="json"))
    if hasattr(kind, "__attrs_attrs__"):
        return {field.name: getattr(value, field.name) for field in kind.__attrs_attrs__}
    return None


def plain(value: object) -> Any:
    if type(value) is str:
        return value
    if isinstance(value, enum.Enum):
        return plain(value.value)
    if value is None or isinstance(value, str | bool):
        return value
    if isinstance(value, int):
        if int(value) not in INTEGERS:
            raise ValueError("an integer has more than 64 bits; yield it as a string")
        return value
    if isinstance(value, float):
        if not math.isfinite(value):
            raise ValueError(f"JSON has no {value}; yield None instead")
        return value
    if (fields := members_of(value)) is not None:
        members = {str(name): plain(member) for name, member in fields.items()}
        if len(members) < len(fields):
            raise ValueError("two keys of a dict are the same text")
        return members
    if type(value).__name__ in ("Selector", "SelectorList"):
        raise TypeError("a selector is not a value; call .get() or .getall() on it")
    if isinstance(value, list | tuple):
        return [plain(member) for member in value]
    if isinstance(value, set | frozenset):
        # The order of a set differs between processes, which would look like a change.
        return sorted((plain(member) for member in value), key=repr)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, Decimal | UUID):
        return str(value)
    if isinstance(value, PathLike):
        return fspath(value)
    if type(value).__module__ == "numpy" and hasattr(value, "tolist"):
        return plain(value.tolist())
    raise TypeError(f"a value of the type {type(value).__name__} cannot be written as JSON; convert it")
