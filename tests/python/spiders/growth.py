"""The Python API only grows: every name of a release is still there, and every call that it accepted means the same."""

import runpy
from types import SimpleNamespace

import dolomedes
import pytest
from python_surface import describe

from api.growth import released


def is_within(narrow, wide):
    return "Any" in wide or set(narrow) <= set(wide)


def parameter_breaks(old, new, at):
    for name, before in old.items():
        after = new.get(name)
        if after is None:
            yield f"{at}({name}) is gone"
            continue
        for key in ("position", "keyword", "default"):
            if key in before and before[key] != after.get(key):
                yield f"{at}({name}): {key} {before[key]} became {after.get(key)}"
        if not is_within(before["types"], after["types"]):
            yield f"{at}({name}): types {before['types']} became {after['types']}"
    for name, after in new.items():
        if after["required"] and not old.get(name, {}).get("required"):
            yield f"{at}({name}) is now required"


def breaks(old, new):
    found = []
    for name, before in old.items():
        after = new.get(name)
        if after is None:
            found.append(f"{name} is gone")
        elif before["kind"] != after["kind"]:
            found.append(f"{name}: {before['kind']} became {after['kind']}")
        else:
            found += parameter_breaks(before.get("parameters", {}), after.get("parameters", {}), name)
            found += [f"{name} is no longer a {base}" for base in before.get("bases", []) if base not in after["bases"]]
            if "types" in before and not is_within(after["types"], before["types"]):
                found.append(f"{name}: types {before['types']} became {after['types']}")
    return found


def test_the_python_api_only_grows():
    for old in released("python.json"):
        assert breaks(old, describe(dolomedes)) == []


def test_breaks_of_the_real_package_are_found(monkeypatch):
    monkeypatch.delattr(dolomedes.Page, "follow_all")
    monkeypatch.delitem(dolomedes._options.JobOptions.__annotations__, "copies")
    found = breaks(released("python.json")[-1], describe(dolomedes))
    assert found == ["Cluster.submit(copies) is gone", "Page.follow_all is gone"]


EXAMPLE = """
from dataclasses import dataclass
from typing import Literal, TypedDict, Unpack

__all__ = ["Error", "Item", "Run", "start"]

class Options(TypedDict, total=False):
    scope: Literal["host", "any"]

class Error(ValueError): ...

@dataclass
class Item:
    url: str

class Run:
    def __init__(self, *urls):
        self.out = "out"
        self._state = None
    def __iter__(self): ...
    @property
    def summary(self) -> "Item | None": ...

def start(seed: str | bytes, depth=1, *, strict=False, **options: Unpack[Options]) -> Run: ...
"""


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("strict=False", "quiet=False, strict=False", None),
        ("*, strict", "strict", None),
        ("str | bytes", "bytes | str | None = None", None),
        ('"any"]', '"any", "domain"]\n    warc: bool', None),
        ("url: str", "url: str\n    id: int = 0", None),
        ('"Item | None"', "Item", None),
        ("_state", "_phase", None),
        ("*urls", "*addresses", None),
        ("ValueError", "UnicodeError", None),
        (', "start"', "", "start is gone"),
        ("def start", "async def start", "start: function became async function"),
        ("depth=1", "levels=1", "start(depth) is gone"),
        ("depth=1", "depth=2", "start(depth): default"),
        ("depth=1", "parse=None, depth=1", "start(depth): position"),
        ("depth=1, *", "*, depth=1", "start(depth): position"),
        ("depth=1", "/, depth=1", "start(seed): keyword"),
        ("strict=False", "strict=False, name", "start(name) is now required"),
        ("str | bytes", "str", "start(seed): types"),
        ("-> Run", "-> Run | None", "start: types"),
        ("scope:", "within:", "start(scope) is gone"),
        (', "any"', "", "start(scope): types"),
        (", total=False", "", "start(scope) is now required"),
        ("ValueError", "Exception", "Error is no longer a ValueError"),
        ("url: str", "url: str | None", "Item.url: types"),
        ("url: str", "url: str\n    id: int", "Item(id) is now required"),
        (", *urls", "", "Run(*) is gone"),
        ("self.out", "self._out", "Run.out is gone"),
        ("__iter__", "items", "Run.__iter__ is gone"),
        ("@property", "", "Run.summary: attribute became function"),
    ],
)
def test_known_changes_are_judged(tmp_path, old, new, expected):
    def surface(name, source):
        (tmp_path / name).write_text(source)
        return describe(SimpleNamespace(**runpy.run_path(str(tmp_path / name))))

    assert EXAMPLE.count(old) == 1
    found = breaks(surface("old.py", EXAMPLE), surface("new.py", EXAMPLE.replace(old, new)))
    if expected is None:
        assert found == []
    else:
        assert len(found) == 1 and found[0].startswith(expected), found
