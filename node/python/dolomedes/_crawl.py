"""Crawls on this machine."""

import io
import json
import marshal
import os
import pickle
import shlex
import subprocess
import sys
import tempfile
import types
import warnings
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Unpack

from ._callbacks import Callbacks
from ._errors import DolomedesError
from ._flags import flags, normalize
from ._options import CrawlOptions
from ._page import Callback
from ._process import Crawler, MemoryFile, binary
from ._results import Document, Item, Summary, to_arrow, to_pandas
from ._spider import Spider, Start, prepare
from ._tail import LOOP_END, ROUND_START, Tail
from ._worker import MARKER

POLL_SECONDS = 0.05


def pickled(callbacks: Callbacks) -> bytes:
    import cloudpickle

    class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
        def reducer_override(self, value: object) -> Any:
            # cloudpickle drops the file name of code, without which a traceback shows no source.
            if isinstance(value, types.CodeType):
                return marshal.loads, (marshal.dumps(value),)
            return super().reducer_override(value)

    buffer = io.BytesIO()
    pickle.dump([os.path.abspath(path) for path in sys.path], buffer)
    try:
        Pickler(buffer).dump(callbacks)
        return buffer.getvalue()
    except (TypeError, pickle.PicklingError) as error:
        raise DolomedesError(
            f"the callbacks use a value that cannot be copied to their processes ({error}); "
            "create it inside them, or move them to a module that you import"
        ) from error


class Crawl:
    """A crawl, which runs when you iterate over it or ask for a result."""

    def __init__(self, spider: Spider, options: dict[str, Any], strict: bool) -> None:
        self._has_started = False
        self._spider = spider
        self._options = options
        self._strict = strict
        self._reports = True
        self._summary: Summary | None = None
        self._first = 0
        self.out = Path(options["out"])
        """The output directory."""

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
            tail.offset = self._first
            yield from map(Item.of, tail.read())
            return
        with ExitStack() as stack:
            crawler = self._start(stack)
            while not crawler.has_output.wait(POLL_SECONDS) and not crawler.has_ended.is_set():
                continue
            if crawler.has_output.is_set():
                # A second loop over this crawl resumes it.
                self._options.pop("fresh", None)
            tail.seek_bookmark(LOOP_END if is_recrawl else ROUND_START)
            if is_recrawl:
                tail.save_bookmark(ROUND_START)
            self._first = tail.offset
            while crawler.has_output.is_set():
                has_ended = crawler.has_ended.wait(POLL_SECONDS)
                yield from map(Item.of, tail.read())
                if has_ended:
                    break
        if crawler.summary is not None and crawler.summary["end"] != "stopped":
            self._summary = Summary.of(crawler.summary)
            tail.save_bookmark(LOOP_END)
        failure = crawler.failure()
        if self._summary is None:
            raise failure or DolomedesError("the crawl was stopped; run it again to resume")
        if failure is not None:
            raise DolomedesError(f"the crawl has got no page, or its login was refused: {self._summary}")
        if "quiet" not in self._options:
            counts = self._summary.record
            verdict = "complete" if self._summary.complete else "incomplete"
            print(f"{counts['pages']} pages, {counts['failed']} failed, in {self.out}: {verdict}", file=sys.stderr)
        if self._reports:
            self._summary.report(self._strict)

    def _start(self, stack: ExitStack) -> Crawler:
        arguments = flags(self._options)
        files = []
        if self._spider.rules is not None:
            files.append(stack.enter_context(closing(MemoryFile(self._spider.rules.encode()))))
            arguments.append(f"--rules={files[-1].path}")
        if self._spider.callbacks.by_name:
            files.append(stack.enter_context(closing(MemoryFile(pickled(self._spider.callbacks)))))
            # The package may be on a path that only this process knows.
            code = f"import sys; sys.path.insert(0, {str(Path(__file__).parent.parent)!r}); import dolomedes._worker as w; w.main()"
            command = shlex.join([sys.executable, "-P", "-c", code, "--pickled", files[-1].path])
            arguments.append(f"--handler=default=exec {command}")
        crawler = Crawler([*arguments, "--", *self._spider.seeds], files)
        stack.callback(crawler.stop)
        return crawler

    def wait(self) -> Summary:
        """Runs the crawl to its end, unless it has ended."""
        if self._summary is None:
            for _ in self:
                continue
        assert self._summary is not None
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
        self.wait()
        if not (self.out / "items.jsonl").exists():
            raise DolomedesError("this crawl has no items; pass parse=... or rules=..., or use .pages()")
        with tempfile.TemporaryFile() as lines:
            command = [binary(), "items", *([f"--rule={rule}"] if rule else []), str(self.out)]
            ended = subprocess.run(command, stdout=lines, stderr=subprocess.PIPE, text=True, check=False)
            if ended.returncode:
                raise DolomedesError(ended.stderr.removeprefix("dolomedes: ").strip())
            lines.seek(0)
            former: Counter[str] = Counter()
            for line in lines:
                item = Item.of(json.loads(line))
                if rule is None and self._spider.rules is not None and item.rule not in self._spider.callbacks.by_name:
                    former[item.rule] += 1
                else:
                    yield item
        for name, count in former.items():
            warnings.warn(
                f"{count} items of the former callback {name} are left out; rule={name!r} gives them, and fresh=True drops them",
                RuntimeWarning,
                stacklevel=2,
            )

    def to_arrow(self, rule: str | None = None) -> Any:
        """The current items as a `pyarrow.Table`."""
        return to_arrow(self.current_items(rule))

    def to_pandas(self, rule: str | None = None) -> Any:
        """The current items as a `pandas.DataFrame`."""
        return to_pandas(self.current_items(rule))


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
    **options: Unpack[CrawlOptions],
) -> Crawl:
    """Crawls from URLs or requests, and calls `parse` on each page for which no request names another callback.

    With `follow_only`, only what the callbacks yield is followed. `callbacks` lists those that are not found through `parse`.
    With `strict`, an incomplete result raises `IncompleteError`. The other keywords are the flags of `dolomedes crawl`.
    """
    if MARKER in os.environ:
        raise DolomedesError('a handler cannot start a crawl; put the call under `if __name__ == "__main__":`')
    normal = normalize(options)
    if "-" in normal.get("sink", []) or "stdout" in normal.get("sink", []) or normal.get("seeds") == "-":
        raise ValueError("the standard input and output are not available here; iterate over the crawl instead")
    has_rules = "rules" in normal or "rules-text" in normal
    spider = prepare(start, parse, callbacks, follow_only=follow_only, has_rules=has_rules)
    if "config" in normal and "out" not in normal and configured_out(normal["config"]):
        raise ValueError("the options file sets `out`, from which the items are read; pass out=... too")
    normal["out"] = os.path.abspath(normal.get("out", "dolomedes-out"))
    return Crawl(spider, normal, strict)


def scrape(url: str, parse: Callback | None = None, **options: Unpack[CrawlOptions]) -> Document:
    """Fetches one page after its redirects, and keeps no files. Its `content` is Markdown by default."""
    for name in ("out", "data_dir", "max_depth", "every"):
        if name in options:
            raise TypeError(f"scrape takes no {name}; use crawl")
    with tempfile.TemporaryDirectory(prefix="dolomedes-") as directory:
        chosen: dict[str, Any] = {"content": "markdown", "metadata": True, "scope": "any", "no_sitemaps": True}
        chosen |= {"keep_tracking": True, "max_attempts": 2, "quiet": True, **options}
        run = crawl(url, parse, out=f"{directory}/out", data_dir=f"{directory}/data", max_depth=0, **chosen)
        run._reports = False
        items = list(run)
        pages = list(run.pages())
    page = max(pages, key=lambda page: int(page.record["hops"]))
    if page.error is not None:
        raise DolomedesError(": ".join([page.url, page.error, *page.record["notes"]]))
    run.summary.report(run._strict)
    page.items.extend(items)
    return page
