"""Turns keywords into the flags of a command, or into the options of a job."""

import difflib
import json
import os
import re
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import Any

from ._options import KINDS

FLAG = re.compile(
    r"`dolomedes [^`]*`|(?<![^\s(`'])--(?P<flag>[a-z][a-z0-9-]*)"
    r"(?P<value> (?:'[^']*'|(?:any|auto|always|off|prefix|[A-Z]{2,}|\d(?:[\w./:]*\w)?|\w+=\w+|[\w-]+(?:\.[\w-]+)+)\b))?"
)
SEPARATORS = {"NAME: VALUE": ": ", "NAME=VALUE": "=", "NAME=ADDR": "=", "[NAME=]COMMAND": "="}


def normalize(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options that are set, by the names of their flags. One that can be repeated is a list."""
    normal: dict[str, Any] = {}
    for name, value in options.items():
        if name not in KINDS:
            hint = "".join(f"; did you mean {other}?" for other in difflib.get_close_matches(name, KINDS, n=1))
            raise TypeError(f"there is no option {name}{hint}")
        kind, is_list = KINDS[name]
        if not kind and not isinstance(value, bool | None):
            raise TypeError(f"{name} must be True or False")
        if value is None or (value is False and not kind):
            continue
        if isinstance(value, Mapping) and kind in SEPARATORS:
            value = [f"{key}{SEPARATORS[kind]}{member}" for key, member in value.items()]
        if isinstance(value, Iterable) and not isinstance(value, str | Mapping):
            if not is_list:
                raise TypeError(f"{name} takes one value, and not a list")
            normal[name.replace("_", "-")] = [single(name, kind, member) for member in value]
        else:
            normal[name.replace("_", "-")] = [single(name, kind, value)] if is_list else single(name, kind, value)
    return normal


def single(name: str, kind: str, value: Any) -> Any:
    if isinstance(value, timedelta):
        return f"{value // timedelta(milliseconds=1)}ms"
    # The command reads a number as milliseconds, and Python's libraries as seconds.
    if kind == "DURATION" and isinstance(value, int | float):
        if value != 0:
            raise TypeError(f"{name} needs a unit; write {name}='{value}s', or pass a timedelta")
        return "0"
    if kind == "on|off" and isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, Mapping):
        return json.dumps(value)
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    return value if isinstance(value, int | str) else str(value)


def flags(options: Mapping[str, Any]) -> list[str]:
    """For the result of `normalize`."""
    written = []
    for name, value in options.items():
        for member in value if isinstance(value, list) else [value]:
            is_switch = not KINDS[name.replace("-", "_")][0]
            written.append(f"--{name}" if is_switch else f"--{name}={member}")
    return written


def with_keywords(message: str) -> str:
    """Rewrites the flags in a message of the crawler, except those in a quoted command."""

    def rewrite(found: re.Match[str]) -> str:
        name = (found["flag"] or "").replace("-", "_")
        if name not in KINDS and name != "name":
            return found[0]
        if name in KINDS and not KINDS[name][0]:
            return f"{name}=True{found['value'] or ''}"
        value = (found["value"] or "").strip(" '")
        if not value:
            return name
        return f"{name}={value}" if value.isdigit() else f'{name}="{value}"'

    return FLAG.sub(rewrite, message)
