"""A client for the jobs of a cluster, or of `dolomedes serve`."""

import http.client
import io
import json
import os
import ssl
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Unpack
from urllib.parse import quote, urlencode, urlsplit

from ._callbacks import Callbacks
from ._errors import DolomedesError
from ._flags import normalize
from ._options import JobOptions
from ._page import Callback
from ._results import Change, Document, Item, Summary, read_lines
from ._spider import Start, prepare
from ._tables import arrow_table, data_frame

# How long a call is repeated while no node answers.
PATIENCE_SECONDS = 120
POLL_SECONDS = 0.5
FIRST_POLL_SECONDS = 0.005
TIMEOUT_SECONDS = 60
# For each call, the node reads all lines of the job.
CHANGES_PER_CALL = 50_000


class Cluster:
    """`urls` are the HTTP addresses of one or more nodes. The token defaults to DOLOMEDES_TOKEN."""

    def __init__(self, *urls: str, token: str | None = None, ca_file: str | None = None) -> None:
        self._nodes = [urlsplit(url) for url in urls or ["http://127.0.0.1:3002"]]
        if any(node.scheme not in ("http", "https") for node in self._nodes):
            raise ValueError("a node's address starts with http:// or https://")
        self._token = token or os.environ.get("DOLOMEDES_TOKEN")
        self._ca_file = ca_file
        self._has_answered = False

    def _exchange(self, method: str, path: str, body: Any) -> tuple[int, bytes]:
        node = self._nodes[0]
        if node.scheme == "https":
            context = ssl.create_default_context(cafile=self._ca_file)
            connection: http.client.HTTPConnection
            connection = http.client.HTTPSConnection(node.netloc, timeout=TIMEOUT_SECONDS, context=context)
        else:
            connection = http.client.HTTPConnection(node.netloc, timeout=TIMEOUT_SECONDS)
        headers = {"Content-Type": "application/json"}
        if self._token:
            headers["Authorization"] = f"Bearer {self._token.strip()}"
        try:
            connection.request(method, node.path.rstrip("/") + path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def _call(self, method: str, path: str, body: Any = None) -> bytes:
        """Every call of the API is safe to repeat, also on another node."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        attempts = 0
        while True:
            try:
                status, content = self._exchange(method, path, body)
                self._has_answered = True
                if status < 300:
                    return content
                cause = error_text(status, content)
                if status not in (429, 502, 503, 504):
                    raise DolomedesError(cause)
            except (OSError, http.client.HTTPException) as error:
                cause = f"cannot reach {self._nodes[0].hostname}: {error}; check the address, and that a node has --http-listen"
            attempts += 1
            is_mistaken = not self._has_answered and attempts == len(self._nodes)
            if is_mistaken or time.monotonic() > deadline:
                raise DolomedesError(cause)
            self._nodes.append(self._nodes.pop(0))
            time.sleep(POLL_SECONDS)

    def submit(
        self,
        name: str,
        start: Start = (),
        parse: Callback | None = None,
        *,
        handler: str = "default",
        callbacks: Iterable[Callback] = (),
        follow_only: bool = False,
        **options: Unpack[JobOptions],
    ) -> "Job":
        """Submits a job, which is safe to repeat. Only the callbacks' names are sent: the nodes run those of their `handler`."""
        normal = normalize(options)
        if "rules" in normal:
            normal["rules-text"] = Path(normal.pop("rules")).read_text(encoding="utf-8-sig")
        has_rules = "rules-text" in normal or "extract" in normal
        spider = prepare(start, parse, callbacks, follow_only=follow_only, has_rules=has_rules, handler=handler)
        if spider.rules is not None:
            # The nodes' code counts, so an edit here must not make this another job.
            normal["rules-text"] = spider.rules.partition("\n")[2]
        job = self.job(name)
        job._callbacks = spider.callbacks
        self._call("PUT", job._path, {"seeds": spider.seeds.inline, "options": normal})
        return job

    def job(self, name: str) -> "Job":
        return Job(self, name)

    def jobs(self) -> list["Job"]:
        return [self.job(job["name"]) for job in json.loads(self._call("GET", "/v1/jobs"))["jobs"]]


def pause(began: float) -> None:
    """Waits between two polls. A short job is polled often, so that waiting for it takes little longer than it does."""
    time.sleep(min(max((time.monotonic() - began) / 5, FIRST_POLL_SECONDS), POLL_SECONDS))


def error_text(status: int, content: bytes) -> str:
    try:
        return str(json.loads(content)["error"])
    except (ValueError, KeyError, TypeError):
        return f"the server answers with status {status}"


class Job:
    """Iterating over it yields its items as they come, until it ends."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.name = name
        self._cluster = cluster
        self._callbacks = Callbacks([])
        self._path = f"/v1/jobs/{quote(name, safe='')}"

    def __repr__(self) -> str:
        return f"<Job {self.name}>"

    def __iter__(self) -> Iterator[Item]:
        return map(Item.of, self._stream("items"))

    def pages(self) -> Iterator[Document]:
        return map(Document.of, self._stream("pages"))

    def _stream(self, kind: str) -> Iterator[dict[str, Any]]:
        cursor = ""
        began = last_sound = time.monotonic()
        while True:
            query = urlencode({"cursor": cursor, "limit": 2_000})
            *lines, last = map(json.loads, self._cluster._call("GET", f"{self._path}/{kind}?{query}").splitlines())
            for line in lines:
                yield line["data"]
            cursor = last["cursor"]
            end = last["end"]
            if end["complete"]:
                self.wait()
                return
            if lines or not end["problems"]:
                last_sound = time.monotonic()
            elif time.monotonic() > last_sound + PATIENCE_SECONDS:
                raise DolomedesError("some results cannot be read: " + "; ".join(end["problems"]))
            if not end["more"]:
                self._check(self.status())
                pause(began)

    def _check(self, status: dict[str, Any]) -> None:
        if status["state"] == "failed":
            raise DolomedesError(f"no node can run the job {self.name}: {status['error']}")

    def status(self) -> dict[str, Any]:
        return dict(json.loads(self._cluster._call("GET", self._path)))

    def wait(self, *, strict: bool = False) -> Summary:
        """Waits for its end, and warns of an incomplete result, or with `strict` raises `IncompleteError`."""
        began = time.monotonic()
        while True:
            status = self.status()
            self._check(status)
            if status["state"] == "cancelled" or (status["state"] == "finished" and status["complete"] is not None):
                summary = Summary.of(status)
                summary.report(strict)
                return summary
            pause(began)

    def current_items(self, rule: str | None = None) -> Iterator[Item]:
        """The latest version of each item that is not gone. It does not wait for the job's end."""
        return map(Item.of, self._current(rule))

    def _current(self, rule: str | None) -> Iterator[dict[str, Any]]:
        content = self._cluster._call("GET", f"{self._path}/current?{urlencode({'rule': rule or ''})}")
        return read_lines(io.BytesIO(content))

    def changes(self, cursor: str = "", *, follow: bool = False, site: str = "", rule: str = "", field: str = "") -> Iterator[Change]:
        """The changes behind a cursor, in order. Without one, it starts with all rows as new. `follow` waits for further rounds."""
        return self._changes(cursor, follow, {"site": site, "rule": rule, "field": field})

    def history(self, item: str) -> list[Change]:
        """The changes of the item with this id, or of the items of the page at this URL."""
        return list(self._changes("", False, {"item": item}))

    def _changes(self, cursor: str, follow: bool, filters: dict[str, str]) -> Iterator[Change]:
        while True:
            query = urlencode({"cursor": cursor, "limit": CHANGES_PER_CALL, **filters})
            *lines, last = self._cluster._call("GET", f"{self._path}/changes?{query}").splitlines()
            for line in map(json.loads, lines):
                yield Change.of(line["data"], line["cursor"])
            ending = json.loads(last)
            cursor = ending["cursor"]
            if ending["end"]["more"]:
                continue
            if ending["end"]["problems"]:
                raise DolomedesError("; ".join(ending["end"]["problems"]))
            if not follow:
                return
            time.sleep(POLL_SECONDS)

    def to_arrow(self, rule: str | None = None) -> Any:
        """The current items after the job's end, as a `pyarrow.Table`."""
        self.wait()
        return arrow_table(self._current(rule), self._callbacks.declared(rule))

    def to_pandas(self, rule: str | None = None) -> Any:
        """The same as a `pandas.DataFrame`."""
        self.wait()
        return data_frame(self._current(rule), self._callbacks.declared(rule))

    def sites(self) -> list[dict[str, Any]]:
        """Each site as of the last audit, with its `state`, `rows`, `published_at` and `findings`."""
        return list(json.loads(self._cluster._call("GET", f"{self._path}/sites"))["sites"])

    def accept(self, *sites: str) -> None:
        """Takes the held rounds of these sites for right. `wait` returns when they are published."""
        self._cluster._call("POST", f"{self._path}/sites/accept", {"sites": sites})

    def why(self, url: str) -> dict[str, Any]:
        return dict(json.loads(self._cluster._call("GET", f"{self._path}/why?{urlencode({'url': url})}")))

    def refresh(self) -> None:
        """Starts a new round, which also repeats the pages that have failed."""
        self._cluster._call("POST", f"{self._path}/refresh", {})

    def pause(self) -> None:
        self._cluster._call("PUT", f"{self._path}/state", {"state": "paused"})

    def resume(self) -> None:
        self._cluster._call("PUT", f"{self._path}/state", {"state": "running"})

    def cancel(self) -> None:
        self._cluster._call("PUT", f"{self._path}/state", {"state": "cancelled"})

    def delete(self) -> None:
        """Deletes the job and its results."""
        self._cluster._call("DELETE", self._path)
