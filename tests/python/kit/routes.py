"""The requests that a `Site` receives, and the routes that answer them."""

import json
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from email.message import Message

from .checks import wait_for
from .resources import cleanup
from .sockets import Address

CORS = {"Access-Control-Allow-Origin": "*"}


@dataclass(frozen=True)
class Request:
    method: str
    url: str
    path: str
    query: str
    headers: Message
    body: bytes
    time: float  # From `time.monotonic`.
    ends: tuple[Address, Address] = (("", 0), ("", 0))  # The client's and the server's.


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


def html(body: str, title: str = "Page", headers: dict[str, str] | None = None, head: str = "", lang: str = "") -> Response:
    root = f'<html lang="{lang}">' if lang else "<html>"
    text = f"<!DOCTYPE html>{root}<head><title>{title}</title>{head}</head><body>{body}</body></html>"
    return Response(text, "text/html; charset=utf-8", headers=headers or {})


def links(*targets: object) -> str:
    return " ".join(f'<a href="{target}">link</a>' for target in targets)


def json_response(value: object) -> Response:
    return Response(json.dumps(value), "application/json")


def redirect(location: str, **headers: str) -> Response:
    return Response(status=302, headers={"Location": location, **CORS, **headers})


class Gate:
    """A route that holds its requests, so that a test can act in the middle of a crawl."""

    def __init__(self, response: Response) -> None:
        self.response = response
        self.arrivals: list[Request] = []
        self.opened = threading.Event()
        cleanup.callback(self.opened.set)

    def __call__(self, request: Request) -> Response:
        self.arrivals.append(request)
        self.opened.wait()
        return self.response

    def wait(self, count: int = 1) -> None:
        wait_for(f"{count} held requests", lambda: len(self.arrivals) >= count)
