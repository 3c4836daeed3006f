"""A handler: runs callbacks on the pages that the crawler sends to its standard input."""

import inspect
import json
import os
import pickle
import sys
import traceback
from collections.abc import Iterable, Mapping
from dataclasses import is_dataclass
from importlib.machinery import SourceFileLoader
from importlib.util import module_from_spec, spec_from_loader
from pathlib import Path
from typing import IO, Any

from ._callbacks import Callbacks, function_of, looks_like_callback
from ._json import plain
from ._page import Callback, Page, Request

PROTOCOL = 1
# Set in a worker, where a crawl would start further workers without end.
MARKER = "DOLOMEDES_IN_HANDLER"
# A callback that yields without end must not fill the memory.
MAX_RESULTS = 200_000


def load_file(path: Path) -> Callbacks:
    sys.path.insert(0, str(path.resolve().parent))
    # Another module may have the file's name already.
    name = path.stem if path.stem not in sys.modules else f"{path.stem}_callbacks"
    loader = SourceFileLoader(name, str(path))
    spec = spec_from_loader(name, loader)
    assert spec is not None
    module = sys.modules[name] = module_from_spec(spec)
    loader.exec_module(module)
    # A job may name any of these, so what the file only imports is left out.
    own = [value for key, value in vars(module).items() if not key.startswith("_") and function_of(value)]
    return Callbacks(value for value in own if value.__module__ == name and looks_like_callback(value))


def load_pickled(path: str) -> Callbacks:
    with open(path, "rb") as file:
        sys.path[:] = pickle.load(file)
        callbacks: Callbacks = pickle.load(file)
    return callbacks


def keywords(callback: Callback, carried: Mapping[str, Any]) -> dict[str, Any]:
    """The carried values for which the callback has parameters."""
    if not carried:
        return {}
    parameters = list(inspect.signature(callback).parameters.values())[1:]
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters):
        return dict(carried)
    return {parameter.name: carried[parameter.name] for parameter in parameters if parameter.name in carried}


def is_item(value: object) -> bool:
    return not isinstance(value, Request) and (isinstance(value, Mapping) or is_dataclass(value))


def answer(callbacks: Callbacks, name: str, page: Page) -> dict[str, Any]:
    callback = callbacks.by_name[callbacks.name_of(name)]
    results = callback(page, **keywords(callback, page.carried))
    if is_item(results) or not isinstance(results, Iterable):
        results = [results]
    items = []
    requests = []
    for count, result in enumerate(results):
        if count == MAX_RESULTS:
            raise ValueError(f"the callback yields more than {MAX_RESULTS} results for one page")
        if isinstance(result, Request):
            # A link such as `mailto:` is no mistake of the callback.
            if result.is_crawlable() or not result.is_link:
                requests.append(result.describe(callbacks.name_of))
        elif is_item(result):
            items.append(plain(result))
        elif result is not None:
            raise TypeError(f"a callback yields dicts, dataclasses and requests, and not {type(result).__name__}")
    return {"items": items, "requests": requests}


def failure(error: BaseException) -> dict[str, Any]:
    frames = traceback.extract_tb(error.__traceback__)
    own = [frame for frame in frames if Path(frame.filename).parent != Path(__file__).parent]
    outer = [frame for frame in own if frame.filename == own[0].filename]
    place = f" ({Path(outer[-1].filename).name}, line {outer[-1].lineno})" if outer else ""
    message = str(error).partition("\n")[0][:200]
    return {"error": f"{type(error).__name__}: {message}{place}", "traceback": "".join(traceback.format_exception(error))}


def encode(message: Mapping[str, Any], errors: str = "strict") -> bytes:
    return json.dumps({"dolomedes": PROTOCOL, **message}, ensure_ascii=False).encode(errors=errors) + b"\n"


def serve(callbacks: Callbacks, pages: IO[bytes], replies: IO[bytes]) -> None:
    replies.write(encode({"functions": list(callbacks.by_name)}))
    replies.flush()
    while (line := pages.readline()).endswith(b"\n"):
        head = json.loads(line)
        body = pages.read(head["length"])
        if len(body) < head["length"]:
            return
        text = head["text"] if head["is_text"] else ""
        page = Page(head["url"], body, text=text, headers=head["headers"], carried=head["carried"], method=head["method"])
        try:
            reply = encode(answer(callbacks, head["function"], page))
        except (Exception, SystemExit) as error:
            reply = encode(failure(error), errors="replace")
        sys.stdout.flush()
        replies.write(reply)
        replies.flush()


def main() -> None:
    arguments = sys.argv[1:]
    is_pickled = len(arguments) == 2 and arguments[0] == "--pickled"
    if not is_pickled and (len(arguments) != 1 or not os.path.isfile(arguments[0])):
        sys.exit("usage: python -m dolomedes FILE, as the command of --handler; FILE has the callbacks")
    # What callbacks print goes to standard error, and they read nothing.
    pages = open(os.dup(0), "rb")
    replies = open(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    os.environ[MARKER] = "1"
    sys.argv[:] = arguments[-1:]
    callbacks = load_pickled(arguments[1]) if is_pickled else load_file(Path(arguments[0]))
    try:
        serve(callbacks, pages, replies)
    except BrokenPipeError:  # The crawler has ended.
        os._exit(0)
