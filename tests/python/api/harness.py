"""What the API tests share: a logging website and a running server."""

import argparse
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

from firecrawl import Firecrawl

TIMEOUT = 90
cleanup = ExitStack()  # Unwound after each case.
settings = argparse.Namespace()  # conftest.py sets `binary` and `site`.


def wait_for(what, condition, timeout=TIMEOUT):
    deadline = time.monotonic() + timeout
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return value


def equal(actual, expected):
    assert actual == expected, f"expected {expected!r:.1000}, got {actual!r:.1000}"


def contains(text, *present, but_not=()):
    for part in present:
        assert part in (text or ""), f"{part!r} is not in {text!r:.1000}"
    for part in but_not:
        assert part not in text, f"{part!r} is in {text!r:.1000}"


def each_once(actual, expected):
    actual, expected = Counter(actual), Counter(set(expected))
    missing, extra = sorted(expected - actual), sorted(actual - expected)
    assert not missing and not extra, f"{len(missing)} missing: {missing[:8]}; {len(extra)} extra: {extra[:8]}"


def temporary_directory():
    path = tempfile.mkdtemp(prefix="dolomedes-api-")
    cleanup.callback(shutil.rmtree, path, ignore_errors=True)
    return Path(path)


@dataclass
class Request:
    url: str
    path: str
    headers: Message
    time: float


@dataclass
class Response:
    body: str | bytes = ""
    content_type: str = "text/plain; charset=utf-8"
    status: int = 200
    headers: dict = field(default_factory=dict)


def html(body, title="Page", head="", **more):
    text = f'<!DOCTYPE html><html lang="en"><head><title>{title}</title>{head}</head><body>{body}</body></html>'
    return Response(text, "text/html; charset=utf-8", **more)


def links(*targets):
    return " ".join(f'<a href="{target}">link</a>' for target in targets)


def redirect(location, **headers):
    return Response(status=302, headers={"Location": location, **headers})


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        url = f"http://{self.headers['Host']}{self.path}"
        request = Request(url, urlsplit(self.path).path, self.headers, time.monotonic())
        self.server.log.append(request)
        route = self.server.routes.get(request.path, Response("Not found", status=404))
        response = route(request) if callable(route) else route
        body = response.body.encode() if isinstance(response.body, str) else response.body
        self.send_response(response.status)
        for name, value in {"Content-Type": response.content_type, "Content-Length": len(body), **response.headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Site(ThreadingHTTPServer):
    """Serves routes by path, under any host name, until the case ends."""

    request_queue_size = 256

    def __init__(self, routes, address="127.0.0.1"):
        super().__init__((address, 0), Handler)
        self.routes = routes
        self.log = []
        self.connections = 0
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        cleanup.callback(self.server_close)
        cleanup.callback(self.shutdown)

    def server_bind(self):
        # The base class also makes a reverse DNS lookup.
        self.socket.bind(self.server_address)
        self.server_address = self.socket.getsockname()

    def verify_request(self, *_):
        self.connections += 1
        return True

    def handle_error(self, *arguments):
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(*arguments)

    def url(self, path="/", host=None):
        address, port = self.server_address
        return f"http://{host or address}:{port}{path}"

    def urls(self, *paths):
        return [self.url(path) for path in paths]

    def requests(self, path):
        return [request for request in self.log if request.path == path]


class Gate:
    """A route that holds its requests, so that a test can act in the middle of a crawl."""

    def __init__(self, response):
        self.response = response
        self.arrivals = []
        self.opened = threading.Event()
        cleanup.callback(self.opened.set)

    def __call__(self, request):
        self.arrivals.append(request)
        self.opened.wait()
        return self.response

    def wait(self, count=1):
        wait_for(f"{count} held requests", lambda: len(self.arrivals) >= count)


def dolomedes(*arguments, timeout=TIMEOUT):
    result = subprocess.run([settings.binary, *map(str, arguments)], capture_output=True, text=True, timeout=timeout)
    assert result.returncode == 0, f"exit code {result.returncode}:\n{result.stderr}"
    return result.stdout.strip()


@dataclass
class Reply:
    status: int
    headers: Message
    text: str

    def ok(self):
        assert 200 <= self.status < 300, f"status {self.status}: {self.text:.1000}"
        return json.loads(self.text or "null")

    def refused(self, status, *words):
        assert self.status == status, f"expected status {status} {words}, got {self.status}: {self.text:.500}"
        body = json.loads(self.text)
        equal(body["success"], False)
        assert body["error"]
        contains(body["error"], *words)
        return self


class Server:
    """A `serve` or `node` process, and a plain HTTP client for it."""

    def __init__(self, *arguments, environment=None):
        self.environment = environment or {}
        self.directory = temporary_directory()
        self.data = self.directory / "data"
        self.arguments = [*arguments, "--data-dir", self.data]
        self.start()
        cleanup.callback(self.kill)

    def start(self):
        with open(self.directory / "log", "w") as log:
            self.process = subprocess.Popen(
                [settings.binary, *map(str, self.arguments)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, "TMPDIR": str(self.directory), **self.environment},
                start_new_session=True,
            )
        try:
            self.address = self.announced(r"http://(127\.0\.0\.1:\d+)")
            wait_for("readiness", lambda: self.call("GET", "/readyz").status == 200)
        except BaseException:
            self.kill()
            raise
        self.url = f"http://{self.address}"
        self.client = Firecrawl(api_url=self.url, api_key="unused")

    def announced(self, pattern):
        def find():
            log = (self.directory / "log").read_text(errors="replace")
            assert self.process.poll() is None, f"exit code {self.process.returncode}:\n{log}"
            return re.search(pattern, log)

        return wait_for(pattern, find)[1]

    def kill(self):
        if self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()

    def open(self, method, path, body=None, headers=None):
        connection = http.client.HTTPConnection(self.address, timeout=TIMEOUT)
        if body is not None:
            headers = {"Content-Type": "application/json", **(headers or {})}
            body = body if isinstance(body, bytes) else json.dumps(body).encode()
        # The server may refuse a request before it has read the body.
        with suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, path, body, headers or {})
        return connection

    def call(self, *arguments, **more):
        with closing(self.open(*arguments, **more)) as connection:
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read().decode())

    def get(self, path):
        return self.call("GET", path).ok()

    def scrape(self, url, **options):
        return self.call("POST", "/v2/scrape", {"url": url, **options})

    def finished(self, job):
        wait_for("the end of the job", lambda: self.get(f"/v2/crawl/{job}")["status"] != "scraping")
        return self.client.get_crawl_status(job)

    def stream(self, path):
        reply = self.call("GET", path)
        assert reply.status == 200, f"status {reply.status}: {reply.text}"
        *lines, last = map(json.loads, reply.text.splitlines())
        return lines, last


def api_flags(delay="0", browser=False):
    network = "127.0.0.0/8" if settings.site else "127.0.0.1/32"
    flags = ["--allow-net", network, "--resolve", "*.test=127.0.0.1", "--delay", delay]
    return flags if browser else [*flags, "--browser", "none"]


def serve(*more, environment=None, **options):
    return Server("serve", "--listen", "127.0.0.1:0", *api_flags(**options), *more, environment=environment)


def three_nodes(*more):
    flags = ["node", "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0", "--insecure", *api_flags(), *more]
    first = Server(*flags)
    address = first.announced(r"advertised at (\S+)\n")
    nodes = [first, Server(*flags, "--join", address), Server(*flags, "--join", address)]

    def has_three_voters():
        status = json.loads(dolomedes("cluster", "status", "--json", "--to", address, "--insecure"))
        return all(sum(member["votes"] for member in group["members"]) == 3 for group in status["groups"])

    wait_for("three voters", has_three_voters)
    return nodes


def set_copies(node, job, copies):
    """Waits until every part of a job is on exactly so many nodes."""
    cluster = ["--to", node.announced(r"advertised at (\S+)\n"), "--insecure"]
    dolomedes("job", "update", job, "--copies", str(copies), *cluster)

    def is_done():
        parts = json.loads(dolomedes("job", "copies", job, "--json", *cluster))["parts"]
        return all(len(part["nodes"]) == copies for part in parts)

    wait_for("the copies", is_done)
