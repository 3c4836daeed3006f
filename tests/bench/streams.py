#!/usr/bin/env python3
"""Compares streams with those of a Redis that syncs each write: tests/bench/streams.py BINARY

Both get the same client and random payloads, in turns. Set TMPDIR to a directory on the disk to measure.
"""

import argparse
import csv
import os
import socket
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from kit import Child, Cluster, cleanup, free_port, temporary_directory, use_binary

VALUE_BYTES = 256
# More than the blocks of a compressor hold.
VALUES = 20_000

Load = Callable[[int, float], float]


def encode(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def additions(key: bytes, depth: int) -> list[bytes]:
    return [b"".join(encode(b"XADD", key, b"*", b"v", os.urandom(VALUE_BYTES)) for _ in range(depth)) for _ in range(VALUES // depth)]


def connect(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def call(connection: socket.socket, request: bytes, lines: int) -> None:
    connection.sendall(request)
    while lines > 0:
        data = connection.recv(1 << 20)
        if not data or b"ERR" in data or b"CLUSTERDOWN" in data:
            sys.exit(f"the server has failed: {data[:200]!r}")
        lines -= data.count(b"\n")


def in_parallel(clients: int, port: int, seconds: float, prepare: Callable[[socket.socket, int], Callable[[int], int]]) -> float:
    """Each client repeats the step that `prepare` gives it, which returns the number of its entries."""
    steps = [prepare(cleanup.enter_context(connect(port)), client) for client in range(clients)]
    began = time.monotonic()

    def repeat(step: Callable[[int], int]) -> int:
        done = turn = 0
        while time.monotonic() < began + seconds:
            done, turn = done + step(turn), turn + 1
        return done

    with ThreadPoolExecutor(clients) as pool:
        return sum(pool.map(repeat, steps)) / (time.monotonic() - began)


def add(clients: int, depth: int, port: int, seconds: float) -> float:
    batches = additions(b"s", depth)

    def prepare(connection: socket.socket, client: int) -> Callable[[int], int]:
        def step(turn: int) -> int:
            call(connection, batches[(turn * clients + client) % len(batches)], 2 * depth)
            return depth

        return step

    return in_parallel(clients, port, seconds, prepare)


def cycle(clients: int, depth: int, port: int, seconds: float) -> float:
    """Each client adds to its own stream, reads that in a group, and acknowledges it."""

    def prepare(connection: socket.socket, client: int) -> Callable[[int], int]:
        key = b"s%d" % client
        batches, replies = additions(key, depth), connection.makefile("rb")
        call(connection, encode(b"XGROUP", b"CREATE", key, b"g", b"0", b"MKSTREAM"), 1)
        read = encode(b"XREADGROUP", b"GROUP", b"g", b"c", b"STREAMS", key, b">")
        frame = len(b"*1\r\n*2\r\n$%d\r\n%s\r\n*%d\r\n" % (len(key), key, depth))
        entry = len(b"*2\r\n" + encode(b"v", bytes(VALUE_BYTES)))

        def step(turn: int) -> int:
            connection.sendall(batches[turn % len(batches)])
            ids = b"".join(replies.readline() for _ in range(2 * depth))
            connection.sendall(read)
            replies.read(frame + depth * entry + len(ids))
            connection.sendall(b"*%d\r\n" % (3 + depth) + encode(b"XACK", key, b"g").partition(b"\n")[2] + ids)
            return int(replies.readline()[1:])

        return step

    return in_parallel(clients, port, seconds, prepare)


LOADS: dict[str, Load] = {
    "XADD, 16 clients, pipelines of 100": partial(add, 16, 100),
    "XADD, 1 client, pipelines of 1000": partial(add, 1, 1000),
    "XADD, 50 clients, single": partial(add, 50, 1),
    "XADD, 1 client, single": partial(add, 1, 1),
    "add, read and acknowledge, 8 clients, batches of 100": partial(cycle, 8, 100),
}


def redis() -> int:
    port = free_port()
    durable = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""]
    server = Child("redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", temporary_directory(), *durable)
    server.wait_for("Redis", lambda: "Ready to accept" in server.stdout)
    return port


def nodes(count: int) -> int:
    """The port of the first, whether or not it leads."""
    cluster = Cluster(count, "--redis-listen=127.0.0.1:0")
    cluster.wait_until_all_vote()
    return int(cluster.nodes[0].announced(r"streams at redis://127\.0\.0\.1:(\d+)")[1])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--only", default="", help="a part of a load's name")
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3])
    arguments = parser.parse_args()
    use_binary(arguments.binary)

    systems: list[Callable[[], int]] = [redis, *(partial(nodes, count) for count in arguments.nodes)]
    table = csv.writer(sys.stdout)
    table.writerow(["median entries a second", "Redis", *(f"{count} nodes" for count in arguments.nodes)])
    for name, load in LOADS.items():
        if arguments.only not in name:
            continue
        rates: list[list[float]] = [[] for _ in systems]
        for _ in range(arguments.runs):
            for start, found in zip(systems, rates, strict=True):
                with cleanup:
                    found.append(load(start(), arguments.seconds))
        peer, *own = map(statistics.median, rates)
        table.writerow([name, round(peer), *(f"{rate:.0f} ({rate / peer:.2f})" for rate in own)])
        sys.stdout.flush()


if __name__ == "__main__":
    main()
