"""A website on loopback that logs its requests."""

import socket
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any
from urllib.parse import urlsplit

from .child import Child
from .resources import cleanup, temporary_directory
from .routes import NOT_FOUND, Request, Route


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: "Site"

    def do_GET(self) -> None:
        target = urlsplit(self.path)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        url = self.path if target.scheme else f"http://{self.headers['Host']}{self.path}"
        ends = self.client_address, self.connection.getsockname()
        request = Request(self.command, url, target.path, target.query, self.headers, body, time.monotonic(), ends)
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


class Site(ThreadingTCPServer):
    """Serves routes by path, under any host name and also as a proxy, until the test ends."""

    daemon_threads = True
    request_queue_size = 1024
    server_address: tuple[str, int]
    tls: ssl.SSLContext | None = None

    def __init__(self, routes: dict[str, Route] | None = None, address: str = "127.0.0.1", default: Route = NOT_FOUND):
        super().__init__((address, 0), Handler)
        self.port = self.server_address[1]
        self.routes = {} if routes is None else routes
        self.default = default
        self.log: list[Request] = []
        self.connections = 0
        self.closed = threading.Event()
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        cleanup.callback(self.close)

    def encrypt(self) -> Path:
        """Serves HTTPS as `a.test`, and returns the file of its self-signed certificate."""
        key, certificate = (temporary_directory() / name for name in ("key.pem", "cert.pem"))
        command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a.test"
        command += " -addext subjectAltName=DNS:a.test -addext basicConstraints=critical,CA:false"
        Child(*command.split(), "-keyout", key, "-out", certificate).finish()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(certificate, key)
        return certificate

    def get_request(self) -> tuple[socket.socket, Any]:
        connection, address = super().get_request()
        self.connections += 1
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_side=True)
        return connection, address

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

    def urls(self, *paths: str) -> list[str]:
        return [self.url(path) for path in paths]

    def requests(self, path: str) -> list[Request]:
        return [request for request in self.log if request.path == path]
