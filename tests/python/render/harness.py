"""What the rendering tests share: a logging HTTP server, the crawl runner and process helpers."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]

TIMEOUT = 90
LOCAL = ["--allow-net", "127.0.0.1/32", "--resolve", "*.test=127.0.0.1"]
QUICK = ["--delay", "0", "--retry-delay", "50ms"]
ALWAYS = ["--render", "always", "--content", "text"]
SHORT_DEADLINE = ["--render-timeout", "4s"]
TWO_BROWSERS = ["--browsers", "2", "--per-host", "2"]
REFUSED_ADDRESS = "127.0.0.2"
CORS = {"Access-Control-Allow-Origin": "*"}

cleanup = ExitStack()  # Unwound after each case.


def wait_for(what: str, condition: Callable[[], Any], timeout: float = TIMEOUT) -> Any:
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)
    return value


def equal(actual: Any, expected: Any) -> None:
    assert actual == expected, f"expected {expected!r}, got {actual!r}"


def temporary_directory() -> Path:
    path = tempfile.mkdtemp(prefix="dolomedes-render-")
    cleanup.callback(shutil.rmtree, path, ignore_errors=True)
    return Path(path)


def write_file(name: str, text: str) -> Path:
    path = temporary_directory() / name
    path.write_text(text)
    return path


def rule_file(*rules: Json) -> Path:
    return write_file("rules.yaml", json.dumps({"rules": rules}))


def json_lines(text: str) -> list[Json]:
    return [json.loads(line) for line in text.splitlines()]


@dataclass(frozen=True)
class Request:
    method: str
    path: str
    query: str
    headers: Message
    body: bytes


@dataclass(frozen=True)
class Response:
    body: str | bytes = ""
    content_type: str = "text/plain; charset=utf-8"
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    endless: bool = False  # The body stays open until the server closes.
    cut_at: int | None = None  # The connection closes after so many bytes of the body.


# A handler that returns None closes the connection without a response.
Route = Response | Callable[[Request], Response | None]
NOT_FOUND = Response("Not found", status=404)


def html(body: str, title: str = "Shell", headers: dict[str, str] | None = None) -> Response:
    text = f"<!DOCTYPE html><html><head><title>{title}</title></head><body>{body}</body></html>"
    return Response(text, "text/html; charset=utf-8", headers=headers or {})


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


def json_response(value: Any) -> Response:
    return Response(json.dumps(value), "application/json")


def redirect(location: str) -> Response:
    return Response(status=302, headers={"Location": location, **CORS})


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: "Server"

    def do_GET(self) -> None:
        target = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        request = Request(self.command, target.path, target.query, self.headers, body)
        self.server.log.append(request)
        route = self.server.routes.get(request.path, self.server.default)
        response = route(request) if callable(route) else route
        if response is None:
            self.close_connection = True
            return
        body = response.body.encode() if isinstance(response.body, str) else response.body
        self.send_response(response.status)
        self.send_header("Content-Type", response.content_type)
        for name, value in response.headers.items():
            self.send_header(name, value)
        if response.endless:
            self.send_header("Connection", "close")
        else:
            self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body[: response.cut_at])
        self.close_connection |= response.cut_at is not None
        if response.endless:
            self.server.closed.wait()

    do_POST = do_PUT = do_PATCH = do_DELETE = do_OPTIONS = do_GET

    def log_message(self, *_: Any) -> None:
        pass


class Server(ThreadingHTTPServer):
    """Serves routes by path, under any host name and also as a proxy, until the case ends."""

    request_queue_size = 128

    def __init__(self, routes: dict[str, Route] | None = None, address: str = "127.0.0.1", default: Route = NOT_FOUND):
        super().__init__((address, 0), Handler)
        self.routes = routes or {}
        self.default = default
        self.log: list[Request] = []
        self.connections = 0
        self.closed = threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        cleanup.callback(self.close)

    def server_bind(self) -> None:
        # The base class also makes a reverse DNS lookup.
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()

    def verify_request(self, *_: Any) -> bool:
        self.connections += 1
        return True

    def handle_error(self, *arguments: Any) -> None:
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(*arguments)

    def close(self) -> None:
        self.closed.set()
        self.shutdown()
        self.server_close()

    def url(self, path: str = "/", host: str | None = None) -> str:
        address, port = self.server_address
        return f"http://{host or address}:{port}{path}"

    def requests(self, path: str) -> list[Request]:
        return [request for request in self.log if request.path == path]


class Gate:
    """A route that holds its requests, so that a test can act while a page is being rendered."""

    def __init__(self, response: Response):
        self.response = response
        self.arrivals = 0
        self.opened = threading.Event()
        cleanup.callback(self.opened.set)

    def __call__(self, _: Request) -> Response:
        self.arrivals += 1
        self.opened.wait()
        return self.response


def process_status(pid: int) -> list[str]:
    """The fields of /proc/PID/stat after the name, or none if the process is gone."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return []


@dataclass(frozen=True)
class Process:
    pid: int
    started: str  # Tells the process from a later one with the same id.
    command: str = field(compare=False)

    def status(self) -> list[str]:
        status = process_status(self.pid)
        return status if status and status[19] == self.started else []

    def is_alive(self) -> bool:
        return self.status()[:1] not in ([], ["Z"], ["X"])

    def is_stopped(self) -> bool:
        return self.status()[:1] == ["T"]

    def cpu_seconds(self) -> float:
        return sum(map(int, self.status()[11:13])) / os.sysconf("SC_CLK_TCK")

    def is_renderer(self) -> bool:
        return "--type=renderer" in self.command

    def is_browser(self) -> bool:
        """Whether this is Chromium's main process, as opposed to a child or a wrapper script."""
        program = Path(self.command.partition(" ")[0]).name
        return "chrom" in program and "crashpad" not in program and "--type=" not in self.command

    def signal(self, number: int) -> None:
        if self.is_alive():
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


def descendants(pid: int) -> Iterator[Process]:
    statuses = {int(name): process_status(int(name)) for name in os.listdir("/proc") if name.isdigit()}
    parents = [pid]
    for parent in parents:
        for child, status in statuses.items():
            if status and int(status[1]) == parent:
                parents.append(child)
                with suppress(OSError):
                    command = Path(f"/proc/{child}/cmdline").read_text(errors="replace").replace("\0", " ")
                    yield Process(child, status[19], command)


class Child:
    """A running program. It and its descendants are killed when the case ends."""

    def __init__(self, *command: Any):
        self.directory = temporary_directory()
        self.seen: set[Process] = set()
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        environment["TMPDIR"] = str(self.directory)
        with open(self.directory / "stdout", "w") as stdout, open(self.directory / "stderr", "w") as stderr:
            self.process = subprocess.Popen(
                list(map(str, command)), stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=environment
            )
        cleanup.callback(self.close)

    @property
    def stdout(self) -> str:
        return (self.directory / "stdout").read_text()

    @property
    def stderr(self) -> str:
        return (self.directory / "stderr").read_text(errors="replace")

    def is_running(self) -> bool:
        return self.process.poll() is None

    def descendants(self) -> list[Process]:
        found = list(descendants(self.process.pid)) if self.is_running() else []
        self.seen.update(found)
        return found

    def wait_for(self, what: str, condition: Callable[[], Any]) -> Any:
        def check() -> Any:
            assert self.is_running(), f"exit code {self.process.returncode} before {what}:\n{self.stderr}"
            return condition()

        return wait_for(what, check)

    def finish(self, code: int | None = 0) -> "Child":
        """Waits for the exit, and checks its code unless that is None."""
        try:
            actual = self.process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"still running after {TIMEOUT} s:\n{self.stderr}") from None
        assert code in (None, actual), f"exit code {actual}, expected {code}:\n{self.stderr}"
        return self

    def expect_no_survivors(self) -> None:
        with suppress(AssertionError):
            wait_for("the processes to end", lambda: not any(map(Process.is_alive, self.seen)), 15)
        equal([(process.status()[:1], process.command[:90]) for process in self.seen if process.is_alive()], [])

    def close(self) -> None:
        self.descendants()
        self.process.kill()
        self.process.wait()
        for process in self.seen:
            process.signal(signal.SIGKILL)
        wait_for("killed processes to end", lambda: not any(map(Process.is_alive, self.seen)))


def binary() -> str:
    return os.environ["DOLOMEDES_BIN"]


def dolomedes(*arguments: Any) -> Child:
    return Child(binary(), *arguments)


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
