"""Serves the applications in this directory on loopback, with their libraries from the npm packages."""

import json
import mimetypes
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path

from kit import NOT_FOUND, Request, Response, Site

HERE = Path(__file__).resolve().parent
NAMES = ["Alpine Kettle", "Crème Skillet", "Salt & Pepper Mill", "O'Neill Jacket", "東京 Lantern"]

# The media type and body of a response; None is a 404.
Reply = tuple[str, bytes] | None


@cache
def packages() -> Path:
    """Installs the third-party packages if necessary, and returns their directory."""
    ended = subprocess.run([HERE / "install"], stdout=subprocess.PIPE, text=True, check=False)
    return Path(ended.stdout.strip()) if ended.returncode == 0 else sys.exit("tests/apps/install failed")


@contextmanager
def serve(respond: Callable[[str], Reply]) -> Iterator[str]:
    """Gives the origin of a server that passes the path of each request to `respond`."""

    def answer(request: Request) -> Response:
        if not (reply := respond(request.path)):
            return NOT_FOUND
        media_type, body = reply
        headers = {"Cache-Control": "max-age=3600"} if media_type.endswith(("javascript", "css")) else {}
        return Response(body, f"{media_type}; charset=utf-8", headers=headers)

    with closing(Site(default=answer)) as site:
        yield site.url("")


def json_reply(value: object) -> Reply:
    return "application/json", json.dumps(value, ensure_ascii=False).encode()


def file_reply(root: Path, path: str) -> Reply:
    file = root / (path.lstrip("/") or "index.html")
    if ".." in path or not file.is_file():
        return None
    return mimetypes.guess_type(file)[0] or "text/plain", file.read_bytes()


def product(number: int) -> dict[str, object]:
    name = f"{NAMES[number % len(NAMES)]} {number}"
    return {"id": number, "name": name, "price": 5 + number * 3, "stock": number % 3}


def shop_reply(path: str, products: int) -> Reply:
    if path == "/api/products":
        return json_reply([product(number) for number in range(products)])
    if match := re.fullmatch(r"/api/products/(\d+)(/reviews)?", path):
        number = int(match[1])
        reviews = [
            {"author": f"Customer {number}-{n}", "text": f"Used my {product(number)['name']} on {n + 2} trips."}
            for n in range(3)
        ]
        return json_reply(reviews if match[2] else product(number))
    # History routes have no file of their own.
    return None if "." in path else file_reply(HERE / "vue", "/")


@contextmanager
def application(name: str, products: int = 3) -> Iterator[str]:
    """Gives the URL of the start page. The Vue application has two routes per product, and two more."""
    modules = packages() / "node_modules"

    def respond(path: str) -> Reply:
        if path.startswith("/npm/"):
            return file_reply(modules, path.removeprefix("/npm"))
        return file_reply(HERE / name, path) or (shop_reply(path, products) if name == "vue" else None)

    with serve(respond) as origin:
        yield f"{origin}/"
