"""What the tests of `crawl` share: pages with scripts, the crawl runner and its records."""

import json
from pathlib import Path
from typing import Any

from kit import Child, Response, dolomedes, html, temporary_directory, write_file

Json = dict[str, Any]

LOCAL = ["--allow-net", "127.0.0.1/32", "--resolve", "*.test=127.0.0.1"]
QUICK = ["--delay", "0", "--retry-delay", "50ms"]
ALWAYS = ["--render", "always", "--content", "text"]
SHORT_DEADLINE = ["--render-timeout", "4s"]
TWO_BROWSERS = ["--browsers", "2", "--per-host", "2"]
REFUSED_ADDRESS = "127.0.0.2"


def rule_file(*rules: Json) -> Path:
    return write_file("rules.yaml", json.dumps({"rules": rules}))


def json_lines(text: str) -> list[Json]:
    return [json.loads(line) for line in text.splitlines()]


PRELUDE = """
const show = markup => document.getElementById('app').insertAdjacentHTML('beforeend', `<p>${markup}</p>`);
const get = (url, options) => fetch(url, options).then(reply => reply.text());
const attempt = (name, promise) => promise.then(() => show(`${name} succeeded`), () => show(`${name} failed`));
const message = target => new Promise(resolve => target.onmessage = event => resolve(event.data));
// Keeps the page from being ready until the promise settles, or for a limited time.
const hold = (promise, limit = 15000) => {
  const start = Date.now();
  const stop = () => clearInterval(timer);
  const timer = setInterval(() => Date.now() - start > limit ? stop() : document.body.append(' '), 100);
  promise.then(stop, stop);
};
"""


def app(script: str, body: str = "", title: str = "Shell", headers: dict[str, str] | None = None) -> Response:
    """A page that runs a script, which can call the functions of PRELUDE."""
    return html(f'<div id="app"></div>{body}<script>{PRELUDE}{script}</script>', title, headers)


def javascript(source: str, headers: dict[str, str] | None = None) -> Response:
    return Response(source, "text/javascript", headers=headers or {})


class Record(dict):
    """A line of pages.jsonl."""

    @property
    def text(self) -> str:
        return self.get("content") or ""

    def notes_with(self, text: str) -> list[str]:
        return [note for note in self["notes"] if text in note]

    def describe(self) -> str:
        keys = ["url", "outcome", "error", "attempt", "title", "redirect_to", "notes", "render", "change", "content"]
        return json.dumps({key: self[key] for key in keys if key in self})[:1500]

    def shows(self, *texts: str) -> "Record":
        assert "render" in self, f"not rendered: {self.describe()}"
        for text in texts:
            assert text in self.text, f"the content lacks {text!r}: {self.describe()}"
        return self

    def lacks(self, *texts: str) -> "Record":
        for text in texts:
            assert text not in self.text, f"the content has {text!r}: {self.describe()}"
        return self

    def has(self, **values: Any) -> "Record":
        for key, value in values.items():
            assert self.get(key) == value, f"expected {key} {value!r}: {self.describe()}"
        return self

    def has_note(self, text: str) -> "Record":
        assert self.notes_with(text), f"no note contains {text!r}: {self.describe()}"
        return self

    def has_no_note(self, text: str) -> "Record":
        assert not self.notes_with(text), f"a note contains {text!r}: {self.describe()}"
        return self

    def is_not_rendered(self) -> "Record":
        assert "render" not in self, f"rendered: {self.describe()}"
        return self


class Output:
    """The files of a crawl or an export."""

    def __init__(self) -> None:
        self.out = temporary_directory() / "out"

    def records(self) -> list[Record]:
        return [Record(line) for line in json_lines((self.out / "pages.jsonl").read_text())]

    def urls(self) -> list[str]:
        return sorted(record["url"] for record in self.records())

    def record(self, url: str) -> Record:
        found = [record for record in self.records() if record["url"] == url]
        assert len(found) == 1, f"{len(found)} records of {url} among {self.urls()}"
        return found[0]

    def items(self) -> list[Json]:
        return json_lines((self.out / "items.jsonl").read_text())

    def data(self, rule: str) -> list[Json]:
        return [item["data"] for item in self.items() if item["rule"] == rule]


class Crawl(Output):
    """A crawl command. Running it again resumes the crawl."""

    def __init__(self, *arguments: Any):
        super().__init__()
        self.arguments = [*arguments, *LOCAL, *QUICK, "--out", self.out, "--data-dir", self.out.with_name("data")]

    def start(self, *more: Any) -> Child:
        return dolomedes("crawl", *self.arguments, *more)

    def run(self, *more: Any) -> "Crawl":
        self.stderr = self.start(*more).finish().stderr
        return self


def crawl(*arguments: Any) -> Crawl:
    return Crawl(*arguments).run()
