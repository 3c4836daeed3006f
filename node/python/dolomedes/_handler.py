"""The handler protocol: reads a page, runs its callback, and writes the results."""

import inspect
import json
import sys
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from decimal import Decimal, InvalidOperation
from functools import cache
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from ._callbacks import DECLARED, Callbacks, describe_field
from ._carried import unpack
from ._json import members_of, plain
from ._page import Callback, Page, Request

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

PROTOCOL = 1
# A callback that yields without end must not fill the memory.
MAX_RESULTS = 200_000


@cache
def event_loop() -> "AbstractEventLoop":
    """It has a thread of its own, because a notebook already runs one in the main thread."""
    import asyncio
    import threading

    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def run_async(work: Awaitable[Any] | AsyncIterator[Any], take: Callable[[object], None]) -> Any:
    """Returns the result of a coroutine, or passes those of a generator to `take`."""
    import asyncio

    async def run() -> Any:
        try:
            if isinstance(work, Awaitable):
                return await work
            async for result in work:
                take(result)
        except SystemExit as error:  # It would end the loop.
            raise RuntimeError("the callback has called sys.exit") from error

    return asyncio.run_coroutine_threadsafe(run(), event_loop()).result()


def keywords_of(callback: Callback) -> set[str] | None:
    """The carried values for which the callback has parameters. None for all."""
    parameters = list(inspect.signature(callback).parameters.values())[1:]
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters):
        return None
    return {parameter.name for parameter in parameters}


class Answer:
    """The results of one call. Each is copied as it comes, because the callback may change and yield it again."""

    def __init__(self, callbacks: Callbacks, name: str, page: Page) -> None:
        self._callbacks = callbacks
        self._name = name
        self._page = page
        self._count = 0
        self.items: list[Any] = []
        self.requests: list[dict[str, Any]] = []
        self.warnings: set[str] = set()

    def take(self, result: object) -> None:
        self._count += 1
        if self._count > MAX_RESULTS:
            raise ValueError(f"the callback yields more than {MAX_RESULTS} results for one page")
        if isinstance(result, Request):
            self._take_request(result)
        elif (members := members_of(result)) is not None:
            self._take_item(members)
        elif result is not None:
            raise TypeError(f"a callback yields dicts, dataclasses and requests, and not {type(result).__name__}")

    def _take_request(self, request: Request) -> None:
        # A link such as `mailto:` is no mistake of the callback.
        if request.is_link and not request.is_crawlable():
            return
        described = request.describe(self._callbacks.name_of, self._page.repeats)
        self.requests.append(described)
        is_plain = described.keys() <= {"url", "callback", "errback", "carried", "priority"} and self._page.method == "GET"
        is_same = self._page.error or described.get("callback", next(iter(self._callbacks.by_name))) == self._name
        if request.url == self._page.url and is_plain and is_same:
            self.warnings.add(f"`{self._name}` requests its own page, which is fetched only once; pass repeat=True to fetch it again")

    def _take_item(self, members: Mapping[Any, Any]) -> None:
        self.items.append(plain(members))
        for field, kind in getattr(self._callbacks.by_name[self._name], DECLARED, {}).items():
            value = members.get(field)
            if isinstance(value, list | tuple) and None in value and describe_field(kind).get("all"):
                self.warnings.add(f"the field `{field}` is declared as a list, which leaves out None; declare it as Any to keep that")
            # A pydantic model gives its Decimals as text.
            number = number_in(value) if kind in (int, Decimal) else None
            # In a text such as 1.500, the point may separate thousands.
            is_grouped = isinstance(value, str) and len(value.strip().partition(".")[2]) == 3
            if kind is int and number is not None and number != number.to_integral_value() and not is_grouped:
                self.warnings.add(f"the field `{field}` is declared as int, but has a value with a fraction, which is kept")
            if kind is Decimal and number is not None and Decimal(repr(float(number))) != number:
                self.warnings.add(f"the field `{field}` is stored as a number of about 16 digits; declare it as str to keep them all")


def number_in(value: object) -> Decimal | None:
    """The value of a number, or of a text that is one in Python's notation."""
    if not isinstance(value, int | float | Decimal | str):
        return None
    try:
        number = Decimal(str(value))
    except InvalidOperation:
        return None
    return number if number.is_finite() else None


def failure(error: BaseException) -> dict[str, Any]:
    frames = traceback.extract_tb(error.__traceback__)
    own = [frame for frame in frames if Path(frame.filename).parent != Path(__file__).parent]
    outer = [frame for frame in own if frame.filename == own[0].filename]
    place = f" ({Path(outer[-1].filename).name}, line {outer[-1].lineno})" if outer else ""
    message = str(error).partition("\n")[0][:200]
    return {"error": f"{type(error).__name__}: {message}{place}", "traceback": "".join(traceback.format_exception(error))}


def encode(message: Mapping[str, Any], errors: str = "strict") -> bytes:
    return json.dumps({"dolomedes": PROTOCOL, **message}, ensure_ascii=False).encode(errors=errors) + b"\n"


def read_page(pages: IO[bytes]) -> tuple[dict[str, Any], bytes] | None:
    """The head and the body of the next page. None if the crawler has ended."""
    line = pages.readline()
    if not line.endswith(b"\n"):
        return None
    head = json.loads(line)
    body = pages.read(head["length"])
    return (head, body) if len(body) == head["length"] else None


def page_of(head: dict[str, Any], body: bytes) -> Page:
    return Page(
        head["url"],
        body,
        text=head["text"] if head["is_text"] else "",
        headers=head["headers"],
        carried=unpack(head["carried"]),
        method=head["method"],
        status=head.get("status", 200),
        error=head.get("error"),
        repeats=head.get("repeat", 0),
    )


class Handler:
    """`review` is called after each callback with its name and page, and returns warnings."""

    def __init__(self, callbacks: Callbacks, pages: IO[bytes], replies: IO[bytes], review: Callable[[str, Page], list[str]]) -> None:
        self._callbacks = callbacks
        self._keywords = {name: keywords_of(callback) for name, callback in callbacks.by_name.items()}
        self.pages = pages
        self._replies = replies
        self._review = review
        self._send(encode({"functions": list(callbacks.by_name)}))

    def _send(self, message: bytes) -> None:
        self._replies.write(message)
        self._replies.flush()

    def serve_one(self) -> bool:
        """Returns False when the crawler has ended."""
        message = read_page(self.pages)
        if message is None:
            return False
        try:
            reply = encode(self._answer(*message))
        except (Exception, SystemExit) as error:
            if type(error).__name__ == "BdbQuit":
                raise
            reply = encode(failure(error), errors="replace")
        sys.stdout.flush()
        self._send(reply)
        return True

    def _answer(self, head: dict[str, Any], body: bytes) -> dict[str, Any]:
        page = page_of(head, body)
        name = self._callbacks.name_of(head["function"])
        wanted = self._keywords[name]
        keywords = {str(key): value for key, value in page.carried.items() if wanted is None or key in wanted}
        answer = Answer(self._callbacks, name, page)

        results = self._callbacks.by_name[name](page, **keywords)
        if isinstance(results, Awaitable | AsyncIterator):
            results = run_async(results, answer.take)
        is_many = isinstance(results, Iterator) or (isinstance(results, Iterable) and members_of(results) is None)
        for result in results if is_many else [results]:
            answer.take(result)
        return {"items": answer.items, "requests": answer.requests, "warnings": [*answer.warnings, *self._review(name, page)]}
