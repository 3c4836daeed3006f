"""The values that callbacks use: where they are, and whether they have changed."""

import enum
import hashlib
import re
import sys
import sysconfig
import time
import types
from collections import deque
from collections.abc import Iterable
from decimal import Decimal
from functools import cache
from itertools import islice
from typing import Any

LIBRARIES = tuple({sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")})
# A digest covers so many values, and the sizes of the containers that it has reached.
MAX_VALUES = 200_000
# The first calls of each callback are all checked for changes, and then so few that it takes this share of the time.
CHECKED_CALLS = 3
CHECK_SHARE = 0.01


@cache
def is_users(module: str) -> bool:
    """Whether a module is the script or lies beside it, and is not an installed library."""
    file = getattr(sys.modules.get(module), "__file__", None)
    if file is None or module.partition(".")[0] == __package__:
        return module == "__main__"
    return not file.startswith(LIBRARIES) and "-packages/" not in file


def is_code(value: object) -> bool:
    return isinstance(value, type | types.ModuleType | types.FunctionType | types.MethodType) or hasattr(type(value), "__get__")


def digest(root: object) -> bytes:
    """The same in every process. It is empty for None, and for what it cannot look into, such as a connection."""
    parts: list[str] = []
    seen: set[int] = set()
    waiting: deque[Any] = deque([root])
    for room in range(MAX_VALUES, 0, -1):
        if not waiting:
            break
        value = waiting.popleft()
        members: Iterable[object] = ()
        if isinstance(value, str | bytes | int | float | Decimal | enum.Enum | range):
            parts.append(repr(value))
        elif isinstance(value, re.Pattern):
            members = [value.pattern, value.flags]
        elif isinstance(value, tuple):
            members = value
        elif id(value) in seen or is_code(value):
            continue
        elif isinstance(value, set | frozenset):
            members = sorted(map(digest, value)) if len(value) < room else [len(value)]
        elif isinstance(value, dict | list | deque):
            seen.add(id(value))
            parts.append(f"[{len(value)}]")
            members = value.items() if isinstance(value, dict) else value
        elif isinstance(value, types.SimpleNamespace) or is_users(type(value).__module__):
            seen.add(id(value))
            members = getattr(value, "__dict__", {}).values()
        waiting.extend(islice(members, max(0, room - len(waiting))))
    return hashlib.sha256("\n".join(parts).encode()).digest() if parts else b""


class Variable:
    """A name in a module, a class, an object, a closure, or the globals of a function."""

    def __init__(self, name: str, owner: object) -> None:
        self.name = name
        self.owner = owner

    def get(self) -> object:
        """None if it has no value."""
        if isinstance(self.owner, types.FunctionType):
            return self.owner.__globals__.get(self.name)
        if isinstance(self.owner, types.CellType):
            try:
                return self.owner.cell_contents
            except ValueError:
                return None
        for place in [self.owner, *(self.owner if isinstance(self.owner, type) else type(self.owner)).__mro__]:
            if self.name in getattr(place, "__dict__", ()):
                return vars(place)[self.name]
        return None


class ChangeDetector:
    """Notices when a callback in a worker changes a value that outlasts its call."""

    def __init__(self, variables: Iterable[Variable]) -> None:
        self._digests = {variable: digest(variable.get()) for variable in variables}
        self._calls: dict[str, int] = {}
        self._next_check = 0.0

    def after_call(self, callback: str) -> list[str]:
        """Returns one warning in its life."""
        calls = self._calls[callback] = self._calls.get(callback, 0) + 1
        start = time.monotonic()
        if calls > CHECKED_CALLS and start < self._next_check:
            return []
        for variable, before in self._digests.items():
            if digest(variable.get()) != before:
                self._digests = {}
                return [
                    f"a callback has changed `{variable.name}`, which the script and the other workers do not see; "
                    "yield the value, carry it with the request, or pass in_process=True"
                ]
        self._next_check = start + (time.monotonic() - start) / CHECK_SHARE
        return []
