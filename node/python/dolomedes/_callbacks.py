"""Finds the callbacks that a spider can reach, and describes them as rules."""

import ast
import dataclasses
import hashlib
import inspect
import textwrap
import types
import typing
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from typing import Any, TypeVar

from ._page import Callback
from ._values import LIBRARIES, Variable, digest, is_code, is_users

Function = TypeVar("Function", bound=Callback)

SETTINGS = "_dolomedes_rule"
DECLARED = "_dolomedes_fields"
# The modules, classes and objects in which the names of one function are looked up.
MAX_OWNERS = 64
TYPES: dict[Any, str] = {int: "number", float: "number", Decimal: "number", bool: "boolean", date: "date", datetime: "date"}


def rule(
    *,
    key: str | Sequence[str] | None = None,
    fields: type | Mapping[str, Any] | None = None,
    download: str | Sequence[str] = (),
    **keys: Any,
) -> Callable[[Function], Function]:
    """Gives a callback the settings of a rule.

    `fields` is a dataclass, a pydantic or attrs class, or a dict of types, and becomes the columns of sinks. `download` names those that hold URLs of files.
    Further keywords are keys of a rule file, such as `match`, `expect`, `render` and `steps`.
    """
    settings = {name.replace("_", "-"): value for name, value in keys.items()}
    if key is not None:
        settings["key"] = key
    if dataclasses.is_dataclass(fields):
        hints = typing.get_type_hints(fields)
        fields = {field.name: hints[field.name] for field in dataclasses.fields(fields)}
    elif isinstance(fields, type) and hasattr(fields, "model_fields"):
        computed = {name: field.return_type for name, field in getattr(fields, "model_computed_fields", {}).items()}
        fields = {name: field.annotation for name, field in fields.model_fields.items()} | computed
    elif isinstance(fields, type):
        fields = typing.get_type_hints(fields)
    declared = {name: without_none(kind) for name, kind in (fields or {}).items()}
    described = {name: describe_field(kind) for name, kind in (fields or {}).items()}
    for name in [download] if isinstance(download, str) else download:
        if name not in described:
            raise ValueError(f"download names {name!r}, which is not among the fields; add it to them")
        described[name]["download"] = True
    if described:
        settings["fields"] = described

    def decorate(function: Function) -> Function:
        setattr(function, SETTINGS, settings)
        setattr(function, DECLARED, declared)
        return function

    return decorate


def without_none(kind: Any) -> Any:
    """`int` for `int | None`."""
    others = [argument for argument in typing.get_args(kind) if argument is not type(None)]
    return others[0] if typing.get_origin(kind) in (typing.Union, types.UnionType) and len(others) == 1 else kind


def describe_field(kind: Any) -> dict[str, Any]:
    if isinstance(kind, Mapping):
        return dict(kind)
    origin = typing.get_origin(kind) or kind
    arguments = [argument for argument in typing.get_args(kind) if argument is not type(None)]
    if origin in (typing.Union, types.UnionType):
        described = [describe_field(argument) for argument in arguments]
        return described[0] if all(other == described[0] for other in described) else {}
    if origin in (list, set, Sequence):
        element = describe_field(arguments[0]) if arguments else {}
        return {"all": True} if "all" in element else {**element, "all": True}
    if origin is Decimal:
        # It arrives as text, in which a locale could take the point for a separator of thousands.
        return {"type": "number", "locale": "en"}
    return {"type": TYPES[origin]} if origin in TYPES else {}


def function_of(callback: object) -> types.FunctionType | None:
    function = inspect.unwrap(getattr(callback, "__func__", callback)) if inspect.isroutine(callback) else None
    return function if isinstance(function, types.FunctionType) else None


def looks_like_callback(candidate: object) -> bool:
    function = function_of(candidate)
    if function is None or not function.__name__.isidentifier():
        return False
    parameters = list(inspect.signature(candidate).parameters)  # type: ignore[arg-type]
    if hasattr(candidate, SETTINGS) or parameters[:1] in (["page"], ["response"], ["failure"]):
        return True
    return bool(parameters) and (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function))


def names_in(code: types.CodeType) -> set[str]:
    names = {*code.co_names, *code.co_freevars}
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            names |= names_in(constant)
    return names


def source_of(function: types.FunctionType) -> str | None:
    try:
        return textwrap.dedent(inspect.getsource(function))
    except OSError:
        return None


def only_called(source: str | None) -> set[str]:
    """The names that the source calls, and never passes on."""
    try:
        nodes = list(ast.walk(ast.parse(source or "")))
    except SyntaxError:
        return set()
    callees = {id(node.func) for node in nodes if isinstance(node, ast.Call)}
    called: set[str] = set()
    passed: set[str] = set()
    for node in nodes:
        if isinstance(node, ast.Name | ast.Attribute):
            name = node.id if isinstance(node, ast.Name) else node.attr
            (called if id(node) in callees else passed).add(name)
    return called - passed


def references(callback: Callback, function: types.FunctionType) -> Iterable[tuple[str, object]]:
    """The values behind the names in a function: globals, closures, and members of its object and of its own modules."""
    names = sorted(names_in(function.__code__))
    scope = dict(function.__globals__)
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        try:
            scope[name] = cell.cell_contents
        except ValueError:  # It has no value yet.
            continue
    found = [(name, scope[name]) for name in names if name in scope]
    owners: list[object] = [value for _, value in found if isinstance(value, types.ModuleType)]
    if isinstance(callback, types.MethodType):
        owners.append(callback.__self__)
    for owner in owners:
        for name in names:
            if isinstance(inspect.getattr_static(owner, name, None), types.FunctionType | staticmethod | classmethod):
                found.append((name, getattr(owner, name)))
    for _, value in list(found):
        if isinstance(value, dict | list | tuple):
            found += [("", member) for member in (value.values() if isinstance(value, dict) else value) if callable(member)]
    return found


def variables_of(callbacks: Iterable[Callback]) -> list[Variable]:
    """The data and the code that functions may use, through any of the user's functions, modules, classes and objects."""
    found: list[Variable] = []
    seen: set[tuple[object, int]] = set()
    waiting = [(function_of(callback), getattr(callback, "__self__", None)) for callback in callbacks]
    while waiting:
        function, receiver = waiting.pop()
        if function is None or (function, id(receiver)) in seen:
            continue
        seen.add((function, id(receiver)))
        names = sorted(name for name in names_in(function.__code__) if not name.startswith("__"))
        cells = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=True))
        variables = [Variable(name, cells.get(name, function)) for name in names]
        if receiver is not None:
            variables += [Variable(name, receiver) for name in names]
        owners = {id(receiver)}
        # The list grows by the members of what it has.
        for variable in variables:
            value = variable.get()
            if other := function_of(value.fget if isinstance(value, property) else value):
                is_method = not isinstance(variable.owner, types.FunctionType | types.CellType | types.ModuleType)
                if is_users(other.__module__) or other.__module__ == function.__module__:
                    waiting.append((other, getattr(value, "__self__", variable.owner if is_method else None)))
            elif id(value) not in owners and len(owners) < MAX_OWNERS and is_users(module_of(value)):
                owners.add(id(value))
                variables += [Variable(name, value) for name in [*names, "__init__"]]
        found += variables
    return found


def module_of(value: object) -> str:
    if isinstance(value, types.ModuleType):
        return value.__name__
    return value.__module__ if isinstance(value, type) else type(value).__module__


class Callbacks:
    """The given functions, and those that they pass on as callbacks."""

    def __init__(self, given: Iterable[Callback]) -> None:
        self.by_name: dict[str, Callback] = {}
        code = hashlib.sha256()
        waiting: list[Any] = list(given)
        for callback in waiting:
            self._add(callback)
        own_files = {function.__code__.co_filename for function in map(function_of, waiting) if function}
        seen = set()
        while waiting:
            callback = waiting.pop(0)
            function = function_of(callback)
            if function is None or function in seen:
                continue
            seen.add(function)
            source = source_of(function)
            code.update(source.encode() if source else function.__code__.co_code)
            helpers = only_called(source)
            for name, value in references(callback, function):
                if isinstance(value, str | int | float):
                    code.update(f"{name}={value!r}".encode())
                other = function_of(value)
                if other is None or other.__module__.partition(".")[0] == __package__:
                    continue
                if other.__code__.co_filename.startswith(LIBRARIES) and other.__code__.co_filename not in own_files:
                    continue
                waiting.append(value)
                if name not in helpers and looks_like_callback(value):
                    self._add(value)
        for variable in variables_of(self.by_name.values()):
            value = variable.get()
            function = function_of(value)
            is_counted = isinstance(value, str | int | float) and isinstance(variable.owner, types.FunctionType | types.CellType)
            if function and function not in seen and is_users(function.__module__):
                code.update((source_of(function) or "").encode())
            elif not is_counted and not is_code(value):
                code.update(digest(value))
        self.version = code.hexdigest()[:16]

    def _add(self, callback: Any) -> None:
        function = function_of(callback)
        if function is None or not function.__name__.isidentifier():
            raise TypeError(f"a callback must be a function or method with a name, and not {callback!r}")
        if self.by_name.setdefault(function.__name__, callback) != callback:
            raise ValueError(f"two callbacks are named {function.__name__}; rename one")

    def name_of(self, callback: Callback | str) -> str:
        if isinstance(callback, str):
            name = callback
            if name in self.by_name:
                return name
        else:
            name = getattr(callback, "__name__", repr(callback))
            if self.by_name.get(name) == callback:
                return name
        raise ValueError(f"{name} is not a known callback; make it a named function, and list it in callbacks=[...]")

    def declared(self, rule: str | None) -> dict[str, Any]:
        """The types of the fields of one callback, or of all. None where they disagree."""
        fields: dict[str, Any] = {}
        for name, callback in self.by_name.items():
            if rule in (None, name):
                for field, kind in getattr(callback, DECLARED, {}).items():
                    fields[field] = kind if fields.get(field, kind) == kind else None
        return fields

    def may_find_nothing(self) -> bool:
        expected = [getattr(callback, SETTINGS, {}).get("expect", {}).get("items") for callback in self.by_name.values()]
        return any(isinstance(items, Mapping) and items.get("min") == 0 for items in expected)

    def rules(self, first: str | None, handler: str) -> list[dict[str, Any]]:
        """`first` gets the pages for which no request names a callback."""
        rules = []
        for name, callback in self.by_name.items():
            rules.append({"name": name, "call": f"{handler}.{name}", **getattr(callback, SETTINGS, {})})
        # A callback with `match` also gets the plain links that it matches.
        named = [rule["name"] for rule in rules if rule["name"] != first and "match" not in rule]
        if named:
            rules[0]["callbacks"] = named
        return rules
