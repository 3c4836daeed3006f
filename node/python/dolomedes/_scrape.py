"""Single pages. `dolomedes scrape` stays alive between calls, which therefore share connections, robots.txt and each host's delay."""

import atexit
import json
import os
import select
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from typing import Any, Unpack

from ._errors import DolomedesError
from ._flags import flags, normalize, with_keywords
from ._handler import page_of, read_page
from ._in_process import InProcess
from ._options import KINDS, CrawlOptions
from ._page import Callback, Page
from ._process import MemoryFile, binary
from ._results import Document, Item, Summary
from ._spider import prepare

MAX_IDLE_PROCESSES = 8
POLL_SECONDS = 0.005
# A user who passes one of these expects an effect, which only a crawl has.
OF_CRAWLS = (
    *("out", "data_dir", "every", "seeds", "sink", "save", "warc", "screenshot", "notify", "http_listen"),
    *("max_depth", "scope", "include", "exclude", "below_path", "ignore_query", "sort_query", "assets", "retry_status", "politeness_by"),
    *("apply", "dry_run", "reextract"),
)
# Such options name files, which may change before the next call.
FILE_KINDS = ("FILE", "PATH", "PEM", "YAML", "[NAME=]COMMAND")

Answer = tuple[dict[str, Any], Page | None]


class Scraper:
    """A process that answers one call at a time."""

    def __init__(self, arguments: list[str], descriptors: Iterable[int] = ()) -> None:
        self.key = key_of(arguments)
        self._messages = tempfile.TemporaryFile("a+b", buffering=0)
        try:
            self._process = subprocess.Popen(
                [binary(), "scrape", "--parent", *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._messages,
                pass_fds=list(descriptors),
                start_new_session=True,
            )
        except OSError as error:
            self._messages.close()
            raise DolomedesError(f"cannot start the crawler: {error}") from error

    def ask(self, url: str, handler: InProcess | None = None) -> Answer | None:
        """None if the process has ended."""
        urls, answers = self._process.stdin, self._process.stdout
        assert urls is not None and answers is not None
        with suppress(BrokenPipeError):
            urls.write(json.dumps(url).encode() + b"\n")
            urls.flush()

        poll = select.poll()
        poll.register(answers, select.POLLIN)
        while handler and not poll.poll(0):
            handler.serve(POLL_SECONDS)

        line = answers.readline()
        if not line.endswith(b"\n"):
            return None
        reply = json.loads(line)
        if "error" in reply:
            return reply, None
        response = read_page(answers)
        return (reply, page_of(*response)) if response else None

    def take_messages(self) -> str:
        self._messages.seek(0)
        text = self._messages.read().decode(errors="replace")
        self._messages.truncate(0)
        return with_keywords(text)

    def close(self, seconds: float = 5) -> None:
        """Gives it so long to end its browser. In a forked script, it closes only that copy of the pipes."""
        assert self._process.stdin is not None
        with suppress(BrokenPipeError), self._process, self._messages:
            with suppress(BrokenPipeError, subprocess.TimeoutExpired):
                self._process.stdin.close()
                self._process.wait(seconds)
            self._process.kill()


idle: deque[Scraper] = deque()


def key_of(arguments: list[str]) -> object:
    return arguments, os.getcwd(), dict(os.environ)


def close_idle(keep: int = 0) -> None:
    # Another thread may take the last one.
    with suppress(IndexError):
        while len(idle) > keep:
            idle.popleft().close()


atexit.register(close_idle)
os.register_at_fork(after_in_child=close_idle)


def take_idle(arguments: list[str]) -> Scraper | None:
    key = key_of(arguments)
    for scraper in reversed(idle.copy()):
        if scraper.key == key:
            with suppress(ValueError):  # Another thread has taken it.
                idle.remove(scraper)
                return scraper
    return None


def ask(scraper: Scraper, url: str, handler: InProcess | None, may_keep: bool) -> Answer:
    """Afterwards the scraper is idle or closed. Raises `EOFError` with its last message if it has ended."""
    try:
        answer = scraper.ask(url, handler)
        messages = scraper.take_messages()
        if answer is None:
            raise EOFError(messages.rpartition("dolomedes: ")[2].strip())
        print(messages, end="", file=sys.stderr)
    except BaseException:
        scraper.close(seconds=0)
        raise

    # It would not try an unreachable host again for a while.
    if may_keep and not answer[0].get("is_unreachable"):
        idle.append(scraper)
        close_idle(keep=MAX_IDLE_PROCESSES)
    else:
        scraper.close()
    return answer


def fetch(url: str, parse: Callback | None, callbacks: Iterable[Callback], options: dict[str, Any]) -> Answer:
    has_rules = not options.keys().isdisjoint(["rules", "rules-text", "extract"])
    spider = prepare(url, parse, callbacks, follow_only=False, has_rules=has_rules)
    arguments = flags(options)
    has_files = any(KINDS[name.replace("-", "_")][0] in FILE_KINDS for name in options)
    # A browser keeps the scripts and data of a page.
    may_keep = not (has_files or spider.callbacks.by_name or "render" in options)

    if may_keep and (scraper := take_idle(arguments)):
        with suppress(EOFError):  # It ends after a minute without a call.
            return ask(scraper, url, None, may_keep)

    with ExitStack() as stack:
        descriptors, handler = [], None
        if spider.rules is not None:
            rules = stack.enter_context(closing(MemoryFile(spider.rules.encode())))
            arguments.append(f"--rules={rules.path}")
            descriptors.append(rules.descriptor)
        if spider.callbacks.by_name:
            handler = stack.enter_context(closing(InProcess(spider.callbacks)))
            descriptors.append(handler.descriptor)
            arguments += flags({name: value for name, value in handler.options.items() if name not in options})
            arguments.append(f"--handler=default=exec {handler.command}")
        try:
            return ask(Scraper(arguments, descriptors), url, handler, may_keep)
        except EOFError as error:
            raise DolomedesError(str(error) or "the crawler was stopped; call scrape again") from None


def scrape(
    url: str, parse: Callback | None = None, *, callbacks: Iterable[Callback] = (), strict: bool = False, **options: Unpack[CrawlOptions]
) -> Document:
    """Fetches one page after its redirects, and keeps no files. Its `content` is Markdown by default.

    Calls with the same options wait for each other's `delay`, but share no cookies.
    """
    for name in OF_CRAWLS:
        if name in options:
            raise TypeError(f"scrape takes no {name}; use crawl")
    chosen = normalize({"content": "markdown", "metadata": True, "max_attempts": 2, "quiet": True, **options})
    reply, response = fetch(url, parse, callbacks, chosen)
    if response is None:
        raise DolomedesError(with_keywords(reply["error"]))

    shortfalls = [{**shortfall, "count": 1} for shortfall in reply["shortfalls"]]
    Summary.of({"complete": not shortfalls, "shortfalls": shortfalls}).report(strict)
    document = Document.of(reply["record"])
    document.items.extend(map(Item.of, reply["items"]))
    # It is no field, so that `dataclasses.asdict` still gives JSON values.
    vars(document)["_page"] = response
    return document
