"""What the cookbook's sites share: requests, responses, the page frame and sample text."""

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from html import escape
from typing import Any
from urllib.parse import parse_qsl

Json = dict[str, Any]

ADJECTIVES = ["Alpine", "Crème", "Größe L", "Salt & Pepper", "TrailPro™", "O'Neill", '12" Nordic', "東京", "Compact"]
NOUNS = ["Kettle", "Backpack", "Lantern", "Café Table", "Jacket", "Notebook", "Skillet"]
PEOPLE = ["Zoë Müller", "Seán O'Brien", "María Peña", "李 明", "Ada Stone"]


def fields(text: str) -> dict[str, str]:
    return dict(parse_qsl(text, keep_blank_values=True))


def number(text: str) -> int:
    """The value of a short string of digits, or 0."""
    return int(text) if text.isdecimal() and len(text) < 10 else 0


@dataclass(frozen=True)
class Request:
    method: str
    path: str  # Still percent-encoded.
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes

    @property
    def media_type(self) -> str:
        return self.headers.get("content-type", "").partition(";")[0].strip().lower()

    @property
    def form(self) -> dict[str, str]:
        if self.media_type != "application/x-www-form-urlencoded":
            return {}
        return fields(self.body.decode(errors="replace"))

    def cookie(self, name: str) -> str:
        pairs = (pair.strip().partition("=") for pair in self.headers.get("cookie", "").split(";"))
        return next((value for key, _, value in pairs if key == name), "")


@dataclass(frozen=True)
class Response:
    status: int
    body: bytes
    content_type: str = "text/plain; charset=utf-8"
    headers: dict[str, str] = field(default_factory=dict)


Handler = Callable[[Request], Response]
NOT_FOUND = Response(404, b"Not found\n")
POST_ONLY = Response(405, b"Method not allowed\n", headers={"Allow": "POST"})


def json_response(value: Json, status: int = 200) -> Response:
    return Response(status, json.dumps(value, ensure_ascii=False).encode(), "application/json")


def redirect(location: str) -> Response:
    return Response(302, b"", headers={"Location": location})


def page(title: str, body: str, head: str = "") -> Response:
    text = (
        f'<!DOCTYPE html>\n<html lang="en">\n<head><meta charset="utf-8"><title>{escape(title)}</title>{head}</head>\n'
        f"<body>\n{body}\n<footer><p>© Example Ltd. All rights reserved.</p></footer>\n</body>\n</html>\n"
    )
    return Response(200, text.encode(), "text/html; charset=utf-8")


def product_name(n: int) -> str:
    return f"{ADJECTIVES[n % len(ADJECTIVES)]} {NOUNS[n % len(NOUNS)]} {n}"


def price(n: int) -> float:
    return (499 + n * 3725 % 150_000) / 100
