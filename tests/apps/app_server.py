"""Serves the applications in this directory on loopback, with their libraries from the npm packages."""

import json
import mimetypes
import re
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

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

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle(self) -> None:
            with suppress(ConnectionError):
                super().handle()

        def do_GET(self) -> None:
            reply = respond(urlsplit(self.path).path)
            media_type, body = reply or ("text/plain", b"Not found\n")
            self.send_response_only(200 if reply else 404)
            self.send_header("content-type", f"{media_type}; charset=utf-8")
            self.send_header("content-length", str(len(body)))
            if media_type.endswith(("javascript", "css")):
                self.send_header("cache-control", "max-age=3600")
            self.end_headers()
            self.wfile.write(body)

    class Server(ThreadingHTTPServer):
        request_queue_size = 256

    with Server(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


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
