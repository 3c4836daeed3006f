"""Copies the callbacks to the workers, with what the script has set up for them.

A worker imports the user's modules anew, so that it has connections of its own. It then gets the values that differ in the script.
"""

import decimal
import enum
import io
import locale
import marshal
import os
import pickle
import sys
import types
from typing import Any

from ._callbacks import Callbacks, function_of, module_of, variables_of
from ._errors import DolomedesError
from ._values import Variable, digest, is_code


def dumps(value: object) -> bytes:
    import cloudpickle

    class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
        def reducer_override(self, value: object) -> Any:
            # cloudpickle drops the file name of code, without which a traceback shows no source.
            if isinstance(value, types.CodeType):
                return marshal.loads, (marshal.dumps(value),)
            return super().reducer_override(value)

    buffer = io.BytesIO()
    Pickler(buffer).dump(value)
    return buffer.getvalue()


def try_dumps(value: object) -> bytes | None:
    try:
        return dumps(value)
    except Exception:  # An object's own `__reduce__` may raise anything.
        return None


def imported_owner(variable: Variable) -> object:
    """The module or class that has the variable, if a worker imports that. Anything else is copied with the callbacks."""
    owner = variable.owner
    if isinstance(owner, types.FunctionType):
        owner = None if "<locals>" in owner.__qualname__ else sys.modules.get(owner.__module__)
    elif not isinstance(owner, type | types.ModuleType):
        owner = type(owner)
    if owner is None or module_of(owner) == "__main__" or variable.name not in vars(owner):
        return None
    return owner


def take(callbacks: Callbacks) -> bytes:
    variables = variables_of(callbacks.by_name.values())
    # `getattr` and `format` can read any member of a module or class, so those are copied whole.
    for holder in dict.fromkeys(it.owner for it in variables if isinstance(it.owner, type | types.ModuleType)):
        if not isinstance(holder, enum.EnumType):
            members = {name: value for name, value in vars(holder).items() if not name.startswith("_") and not is_code(value)}
            variables += [Variable(name, holder) for name, value in members.items() if value is None or digest(value)]
    values: dict[tuple[object, str], bytes | None] = {}
    for variable in variables:
        owner = imported_owner(variable)
        if owner is None or (owner, variable.name) in values:
            continue
        value = vars(owner)[variable.name]
        if value is os.environ:
            continue
        if not is_code(value) or (function_of(value) and value.__module__ == "__main__"):
            values[owner, variable.name] = try_dumps(value)

    surroundings = ([os.path.abspath(path) for path in sys.path], sys.argv, decimal.getcontext(), locale.setlocale(locale.LC_ALL))
    try:
        return pickle.dumps(surroundings) + dumps((callbacks, values))
    except (TypeError, pickle.PicklingError) as error:
        own = (it for it in variables if imported_owner(it) is None and not is_code(it.get()))
        culprit = next((f"`{it.name}`" for it in own if try_dumps(it.get()) is None), "a value")
        raise DolomedesError(
            f"the callbacks use {culprit}, which cannot be copied to their processes ({error}); "
            "pass in_process=True, create it inside them, or move it to a module that you import"
        ) from error


def restore(path: str) -> tuple[Callbacks, list[str]]:
    """In a worker. Also returns warnings."""
    with open(path, "rb") as file:
        sys.path[:], sys.argv[:], context, language = pickle.load(file)
        decimal.setcontext(context)
        locale.setlocale(locale.LC_ALL, language)
        callbacks, values = pickle.load(file)

    warnings = []
    for (owner, name), pickled in values.items():
        own = vars(owner).get(name)
        if pickled is None and try_dumps(own) is not None:
            warnings.append(f"the script's value of `{name}` cannot be copied to the workers; set it on import, or pass in_process=True")
        elif pickled is not None and (name not in vars(owner) or try_dumps(own) != pickled):
            replace(owner, name, pickle.loads(pickled))
    return callbacks, warnings


def replace(owner: object, name: str, value: Any) -> None:
    """A container is refilled, because other modules may have imported it."""
    own: Any = vars(owner).get(name)
    if type(own) is type(value) is list:
        own[:] = value
    elif type(own) is type(value) and type(own) in (dict, set):
        own.clear()
        own.update(value)
    elif own is not value or own is None:
        setattr(owner, name, value)
