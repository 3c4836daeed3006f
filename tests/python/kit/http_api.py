"""A plain client for a node's HTTP API and metrics."""

import json
import re
from contextlib import closing, suppress
from dataclasses import dataclass
from email.message import Message
from http.client import HTTPConnection
from typing import Any

from .checks import TIMEOUT, contains, equal


@dataclass
class Reply:
    status: int
    headers: Message
    text: str

    def ok(self) -> Any:
        assert 200 <= self.status < 300, f"status {self.status}: {self.text:.1000}"
        return json.loads(self.text or "null")

    def refused(self, status: int, *words: str) -> "Reply":
        assert self.status == status, f"expected status {status} {words}, got {self.status}: {self.text:.500}"
        body = json.loads(self.text)
        equal(body["success"], False)
        assert body["error"]
        contains(body["error"], *words)
        return self


class HttpApi:
    http_address: str

    @property
    def url(self) -> str:
        return f"http://{self.http_address}"

    def open(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> HTTPConnection:
        connection = HTTPConnection(self.http_address, timeout=TIMEOUT)
        if body is not None:
            headers = {"Content-Type": "application/json", **(headers or {})}
            body = body if isinstance(body, bytes) else json.dumps(body).encode()
        # The server may refuse a request before it has read the body.
        with suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, path, body, headers or {})
        return connection

    def call(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Reply:
        with closing(self.open(method, path, body, headers)) as connection:
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read().decode())

    def get(self, path: str) -> Any:
        return self.call("GET", path).ok()

    def scrape(self, url: str, **options: object) -> Reply:
        return self.call("POST", "/v2/scrape", {"url": url, **options})

    def stream(self, path: str) -> tuple[list[Any], Any]:
        reply = self.call("GET", path)
        assert reply.status == 200, f"status {reply.status}: {reply.text}"
        *lines, last = map(json.loads, reply.text.splitlines())
        return lines, last

    def metric(self, name: str) -> list[float]:
        """The value of each series."""
        reply = self.call("GET", "/metrics")
        assert reply.status == 200, reply.text
        return [float(value) for value in re.findall(rf"^{name}(?:{{.*}})? (\S+)$", reply.text, re.MULTILINE)]
