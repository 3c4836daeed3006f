"""Crawls on this machine."""

import json
import math
import os
import re
import shlex
import subprocess
import sys
import tempfile
import warnings
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO, Any, Unpack

from . import _logs, _snapshot
from ._errors import DolomedesError
from ._flags import flags, normalize
from ._in_process import InProcess
from ._options import CrawlOptions
from ._owner import Owner
from ._page import Callback
from ._process import Crawler, MemoryFile, binary
from ._results import Change, Document, Item, Summary, read_lines
from ._spider import INLINE_BYTES, Spider, Start, prepare
from ._tables import arrow_table, data_frame
from ._tail import LOOP_END, ROUND_START, Tail
from ._worker import MARKER

POLL_SECONDS = 0.05
NO_ITEMS = {
    "kind": "no_items",
    "count": 1,
    "url": "",
    "cause": "no callback has yielded an item",
    "remedy": 'try the selectors on the page that scrape() returns, or allow it with @rule(expect={"items": {"min": 0}})',
    "retryable": False,
}


@contextmanager
def _output_of(*arguments: str) -> Iterator[IO[bytes]]:
    with tempfile.TemporaryFile() as lines:
        ended = subprocess.run([binary(), *arguments], stdout=lines, stderr=subprocess.PIPE, text=True, check=False)
        if ended.returncode:
            raise DolomedesError(ended.stderr.removeprefix("dolomedes: ").strip())
        lines.seek(0)
        yield lines


class Crawl:
    """A crawl, which runs when you iterate over it or ask for a result."""

    def __init__(self, spider: Spider, options: dict[str, Any], strict: bool, in_process: bool = False) -> None:
        # Nothing is left to warn of if this fails.
        self._has_started = True
        self._snapshot = _snapshot.take(spider.callbacks) if spider.callbacks.by_name and not in_process else None
        self._has_started = False
        self._spider = spider
        self._options = options
        self._strict = strict
        self._summary: Summary | None = None
        self._first = 0
        self.out = Path(options["out"])
        """The output directory."""
        self._owner = Owner(self.out)

    def __del__(self) -> None:
        if not self._has_started:
            warnings.warn("a crawl was never run; iterate over it, or call .wait()", RuntimeWarning, stacklevel=2)

    def __iter__(self) -> Iterator[Item]:
        """Yields the committed items: first those of earlier runs, then the others as they come.

        A recrawl starts after the last item of the last loop that ran to its end. Any other loop after it starts there too.
        """
        self._has_started = True
        tail = Tail(self.out / "items.jsonl")
        is_recrawl = "refresh" in self._options or "every" in self._options
        if self._summary is not None:
            self._owner.check()
            tail.offset = self._first
            yield from map(Item.of, tail.read())
            return
        with ExitStack() as stack:
            self._owner.announce("fresh" in self._options)
            crawler, handler = self._start(stack)
            while not crawler.has_output.is_set() and not crawler.has_ended.is_set():
                (handler.serve if handler else crawler.has_output.wait)(POLL_SECONDS)
            if crawler.has_output.is_set():
                # A second loop over this crawl resumes it.
                self._owner.claim(self._options.pop("fresh", False))
            tail.seek_bookmark(LOOP_END if is_recrawl else ROUND_START)
            if is_recrawl:
                tail.save_bookmark(ROUND_START)
            self._first = tail.offset
            while crawler.has_output.is_set():
                (handler.serve if handler else crawler.has_ended.wait)(POLL_SECONDS)
                has_ended = crawler.has_ended.is_set()
                yield from map(Item.of, tail.read())
                if has_ended:
                    break
        self._conclude(crawler, tail)

    def _conclude(self, crawler: Crawler, tail: Tail) -> None:
        if crawler.summary is not None and crawler.summary["end"] != "stopped":
            self._summary = Summary.of(crawler.summary)
            tail.save_bookmark(LOOP_END)
        failure = crawler.failure()
        if self._summary is None:
            raise failure or DolomedesError("the crawl was stopped; run it again to resume")
        if failure is not None:
            raise DolomedesError(f"the crawl has got no page, or its login was refused: {self._summary}")
        expects_items = self._spider.rules is not None and not self._spider.callbacks.may_find_nothing()
        if expects_items and self._strict and self._summary.complete and tail.offset == 0:
            self._summary = Summary.of({**self._summary.record, "complete": False, "shortfalls": [NO_ITEMS]})
        if "keep" in self._options:
            self._prune(tail)
        if "quiet" not in self._options:
            counts = self._summary.record
            verdict = "complete" if self._summary.complete else "incomplete"
            print(f"{counts['pages']} pages, {counts['failed']} failed, in {self.out}: {verdict}", file=sys.stderr)
        self._summary.report(self._strict)

    def _input(self, stack: ExitStack) -> tuple[list[str], list[int]]:
        """The arguments for the rules and the start, and the descriptors of their files."""
        arguments, descriptors = [], []
        if self._spider.rules is not None:
            rules = stack.enter_context(closing(MemoryFile(self._spider.rules.encode())))
            arguments.append(f"--rules={rules.path}")
            descriptors.append(rules.descriptor)
        for flag, entries in {"seeds": self._spider.seeds, "requests": self._spider.requests}.items():
            if entries.file:
                entries.file.flush()
                arguments.append(f"--{flag}=/proc/self/fd/{entries.file.fileno()}")
                descriptors.append(entries.file.fileno())
        return [*arguments, "--", *self._spider.seeds.inline], descriptors

    def _start(self, stack: ExitStack) -> tuple[Crawler, InProcess | None]:
        arguments, descriptors = self._input(stack)
        options = self._options
        handler = None
        if self._snapshot is not None:
            snapshot = stack.enter_context(closing(MemoryFile(self._snapshot)))
            logs = stack.enter_context(closing(_logs.Receiver()))
            descriptors += [snapshot.descriptor, logs.descriptor]
            # The package may be on a path that only this process knows.
            code = f"import sys; sys.path.insert(0, {str(Path(__file__).parent.parent)!r}); import dolomedes._worker as w; w.main()"
            command = shlex.join([sys.executable, "-P", "-c", code, "--pickled", snapshot.path, logs.settings])
            arguments.insert(0, f"--handler=default=exec {command}")
        elif self._spider.callbacks.by_name:
            handler = stack.enter_context(closing(InProcess(self._spider.callbacks)))
            descriptors.append(handler.descriptor)
            arguments.insert(0, f"--handler=default=exec {handler.command}")
            options = {**handler.options, **options}
        crawler = Crawler([*flags(options), *arguments], descriptors)
        # After the loop, nothing would answer the calls that the crawler waits for.
        stack.callback(crawler.stop, at_once=handler is not None)
        return crawler, handler

    def _prune(self, tail: Tail) -> None:
        """Applies `keep`, now that the loop has read all items. The kept rounds are the end of the file."""
        with ExitStack() as stack:
            arguments, descriptors = self._input(stack)
            options = {name: value for name, value in self._options.items() if not name.startswith("handler")}
            crawler = Crawler(["--prune", *flags(options), *arguments], descriptors)
            stack.callback(crawler.stop)
            crawler.has_ended.wait()
        if tail.path.exists():
            end = tail.path.stat().st_size
            self._first = tail.line_start(end - (tail.offset - self._first))
            for bookmark, offset in {ROUND_START: self._first, LOOP_END: end}.items():
                tail.offset = offset
                tail.save_bookmark(bookmark)
        if failure := crawler.failure():
            raise failure

    def wait(self) -> Summary:
        """Runs the crawl to its end, unless it has ended."""
        if self._summary is None:
            for _ in self:
                continue
        assert self._summary is not None
        self._owner.check()
        return self._summary

    @property
    def summary(self) -> Summary:
        if self._summary is None:
            raise DolomedesError("the crawl has not ended; iterate over it, or call .wait()")
        return self._summary

    def pages(self) -> Iterator[Document]:
        """The records of all pages, after the crawl's end."""
        self.wait()
        return map(Document.of, Tail(self.out / "pages.jsonl").read())

    def current_items(self, rule: str | None = None) -> Iterator[Item]:
        """After the crawl's end, the latest version of each item that is not gone."""
        return map(Item.of, self._current(rule))

    def _current(self, rule: str | None) -> Iterator[dict[str, Any]]:
        self.wait()
        if not (self.out / "items.jsonl").exists():
            raise DolomedesError("this crawl has no items; pass parse=... or rules=..., or use .pages()")
        # The command takes a rule that has never had an item for a mistyped one.
        is_callback = rule in self._spider.callbacks.by_name
        with _output_of("items", "--allow-incomplete", *([f"--rule={rule}"] if rule and not is_callback else []), str(self.out)) as lines:
            former: Counter[str] = Counter()
            has_callbacks = rule is None and self._spider.rules is not None
            for line in read_lines(lines):
                if has_callbacks and line["rule"] not in self._spider.callbacks.by_name:
                    former[line["rule"]] += 1
                elif rule is None or rule == line["rule"]:
                    yield line
        for name, count in former.items():
            warnings.warn(
                f"{count} items of the former callback {name} are left out; rule={name!r} gives them, and fresh=True drops them",
                RuntimeWarning,
                stacklevel=2,
            )

    def changes(self, cursor: str = "", *, site: str = "", rule: str = "", field: str = "") -> Iterator[Change]:
        """After the crawl's end, the changes behind a cursor, in order. Without one, it starts with all rows as new."""
        return self._changes("changes", f"--cursor={cursor}", f"--site={site}", f"--rule={rule}", f"--field={field}", "--", str(self.out))

    def history(self, item: str) -> list[Change]:
        """After the crawl's end, the changes of the item with this id, or of the items of the page at this URL."""
        return list(self._changes("history", "--", str(self.out), item))

    def _changes(self, command: str, *arguments: str) -> Iterator[Change]:
        self.wait()
        with _output_of(command, "--json", *arguments) as lines:
            for line in map(json.loads, lines):
                yield Change.of(line, line["cursor"])

    def sites(self) -> list[dict[str, Any]]:
        """After the crawl's end, each site with its `state`, `rows`, `published_at` and `findings`."""
        self.wait()
        return self._sites()

    def accept(self, *sites: str) -> None:
        """Takes the held rounds of these sites for right. The next crawl with this name publishes them."""
        self._sites(*(f"--accept={site}" for site in sites))

    def _sites(self, *arguments: str) -> list[dict[str, Any]]:
        with _output_of("sites", "--json", *arguments, str(self.out)) as lines:
            return [json.loads(line) for line in lines]

    def to_arrow(self, rule: str | None = None) -> Any:
        """The current items as a `pyarrow.Table`."""
        return arrow_table(self._current(rule), self._spider.callbacks.declared(rule))

    def to_pandas(self, rule: str | None = None) -> Any:
        """The current items as a `pandas.DataFrame`."""
        return data_frame(self._current(rule), self._spider.callbacks.declared(rule))


def configured_out(config: str) -> str | None:
    import tomllib

    try:
        out = tomllib.loads(Path(config).read_text(encoding="utf-8-sig")).get("out")
    except (OSError, ValueError) as error:
        raise DolomedesError(f"cannot read the options file {config}: {error}") from error
    return None if out is None else str(out)


def crawl(
    start: Start = (),
    parse: Callback | None = None,
    *,
    callbacks: Iterable[Callback] = (),
    follow_only: bool = False,
    strict: bool = False,
    name: str | None = None,
    in_process: bool = False,
    **options: Unpack[CrawlOptions],
) -> Crawl:
    """Crawls from URLs or requests, and calls `parse` on each page for which no request names another callback.

    With `follow_only`, only what the callbacks yield is followed. `callbacks` lists those that are not found through `parse`.
    With `strict`, an incomplete result raises `IncompleteError`. `name` is a directory that keeps this crawl apart from others.
    With `in_process`, the callbacks run in this process, one at a time. The other keywords are the flags of `dolomedes crawl`.
    """
    if MARKER in os.environ:
        raise DolomedesError('a handler cannot start a crawl; put the call under `if __name__ == "__main__":`')
    normal = normalize(options)
    if "-" in normal.get("sink", []) or "stdout" in normal.get("sink", []) or normal.get("seeds") == "-":
        raise ValueError("the standard input and output are not available here; iterate over the crawl instead")
    has_rules = not normal.keys().isdisjoint(["rules", "rules-text", "extract"])
    if "keep" in normal and "every" in normal:
        raise ValueError("keep rewrites the file that the loop reads, so it needs an end; use refresh=True in place of every")
    if in_process and "handler-workers" in normal:
        raise TypeError("in_process has no workers; remove handler_workers")
    if name is not None:
        if "out" in normal or "data-dir" in normal:
            raise ValueError("name sets both out and data_dir; pass either name or those two")
        if not re.fullmatch(r"[^\W_][\w.-]*", name):
            raise ValueError("name takes letters, digits, dots, dashes and underscores; for paths, use out and data_dir in its place")
        normal |= {"out": name, "data-dir": os.path.abspath(f"{name}/.dolomedes-state")}
    seed_room = math.inf if "seeds" in normal else INLINE_BYTES
    spider = prepare(start, parse, callbacks, follow_only=follow_only, has_rules=has_rules, seed_room=seed_room, request_room=INLINE_BYTES)
    if "config" in normal and "out" not in normal and configured_out(normal["config"]):
        raise ValueError("the options file sets `out`, from which the items are read; pass out=... too")
    normal["out"] = os.path.abspath(normal.get("out", "dolomedes-out"))
    return Crawl(spider, normal, strict, in_process)
