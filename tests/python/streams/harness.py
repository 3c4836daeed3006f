"""Nodes with a Redis port, a real Redis, and a client that shows replies as they are on the wire."""

import socket

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from kit import TIMEOUT, Child, Node, cleanup, free_port, temporary_directory

REDIS = "--redis-listen=127.0.0.1:0"


def port_of(node):
    return int(node.announced(r"streams at rediss?://127\.0\.0\.1:(\d+)")[1])


def client(node, **options):
    """redis-py without its own retries, which would hide a failure."""
    options = {"decode_responses": True, "protocol": 2, "socket_timeout": TIMEOUT, "retry": Retry(NoBackoff(), 0)} | options
    connection = redis.Redis("127.0.0.1", port_of(node), **options)
    cleanup.callback(connection.close)
    return connection


def lone_node(*flags):
    return Node(REDIS, "--groups", 1, *flags)


def real_redis(*flags):
    """Returns its port."""
    port = free_port()
    server = Child("redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "", "--dir", temporary_directory(), *flags)
    server.wait_for("Redis", lambda: "Ready to accept" in server.stdout)
    return port


def encode(*words):
    words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Wire:
    """A bulk string is a `str`, an integer an `int` and an array a `list`. A map is a `dict`. All else is its line, as `bytes`."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT)
        self.replies = self.socket.makefile("rb")
        cleanup.callback(self.close)

    def close(self):
        self.replies.close()
        self.socket.close()

    def send(self, *commands):
        self.socket.sendall(b"".join(encode(*command) for command in commands))

    def read(self):
        line = self.replies.readline().removesuffix(b"\r\n")
        kind, rest = line[:1], line[1:]
        if kind not in (b"$", b":", b"*", b"%") or kind != b":" and rest == b"-1":
            return line
        if kind == b"$":
            return self.replies.read(int(rest) + 2)[:-2].decode("latin-1")
        if kind == b"%":
            return {self.read(): self.read() for _ in range(int(rest))}
        return int(rest) if kind == b":" else [self.read() for _ in range(int(rest))]

    def __call__(self, *words):
        self.send(words)
        return self.read()

    def block(self, *words):
        """Sends a blocking read, and returns once it waits: the reply before it is sent only then."""
        self.send(["PING"], words)
        assert self.read() == b"+PONG"
