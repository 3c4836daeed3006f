"""A name server and an HTTPS server for the hosts hN.web.test, of which 13 in 100 are dead. They need their own network namespace."""

import asyncio
import contextlib
import gzip
import random
import socket
import ssl
import struct
import time
from collections import Counter
from dataclasses import dataclass, field
from enum import Enum, auto
from ipaddress import IPv4Address

LOOKUP_SECONDS = 0.05
PAGE_VARIANTS = 16


class Kind(Enum):
    LIVE = auto()
    NO_NAME = auto()
    SILENT_NAME_SERVER = auto()
    DROPS_PACKETS = auto()
    REFUSES = auto()
    HANGS = auto()


DEAD = 6 * [Kind.NO_NAME] + 3 * [Kind.DROPS_PACKETS] + 2 * [Kind.REFUSES] + [Kind.SILENT_NAME_SERVER, Kind.HANGS]
PORTS = {Kind.DROPS_PACKETS: 8001, Kind.REFUSES: 8002}


def kind_of(host: int) -> Kind:
    place = (host * 31 + 50) % 100
    return DEAD[place] if place < len(DEAD) else Kind.LIVE


def origin_of(host: int) -> str:
    port = PORTS.get(kind_of(host))
    return f"https://h{host}.web.test" + (f":{port}" if port else "")


def generate_page(seed: int, paths: list[str], kilobytes: int) -> bytes:
    """Gzipped HTML of about this size before compression."""
    rng = random.Random(seed)
    words = ["".join(rng.choices("etaoinshrdlu", k=rng.randint(2, 9))) for _ in range(2000)]
    parts = [f"<!doctype html><title>Page {seed}</title>", *(f'<a href="{path}">more</a>' for path in paths)]
    for _ in range(kilobytes * 4):
        text = " ".join(rng.choices(words, k=28))
        parts.append(f'<div class="story"><p>{text} <a href="{rng.choice(paths)}">read on</a></p></div>')
    return gzip.compress("".join(parts).encode())


@dataclass
class Observed:
    """What the live hosts have seen of one crawl."""

    served_at: dict[str, float] = field(default_factory=dict)
    repeats: int = 0
    lookups: int = 0
    handshakes: int = 0
    max_in_flight: int = 0
    max_per_address: int = 0


class Web:
    def __init__(self, pages: int, page_kb: int, addresses: int, dns_rate: int | None) -> None:
        self.paths = ["/", *(f"/page-{page}" for page in range(1, pages))]
        self.bodies = [generate_page(seed, self.paths, page_kb) for seed in range(PAGE_VARIANTS)]
        self.addresses = addresses
        self.dns_rate = dns_rate
        self.observed = Observed()
        self.in_flight: Counter[int] = Counter()
        self.all_in_flight = 0
        self.queries_by_second: Counter[int] = Counter()

    async def start(self, tls: ssl.SSLContext) -> None:
        self.dns = socket.socket(type=socket.SOCK_DGRAM)
        self.dns.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self.dns.bind(("127.0.0.1", 53))
        self.dns.setblocking(False)
        asyncio.get_running_loop().add_reader(self.dns, self.read_queries)
        self.https = await asyncio.start_server(self.serve, "0.0.0.0", 443, ssl=tls, backlog=4096)
        # The kernel drops the packets for a listener whose backlog is full.
        self.deaf = socket.create_server(("0.0.0.0", PORTS[Kind.DROPS_PACKETS]), backlog=0)
        self.filler = socket.create_connection(("127.0.0.1", PORTS[Kind.DROPS_PACKETS]))

    def read_queries(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while True:
                query, client = self.dns.recvfrom(512)
                if reply := self.look_up(query):
                    asyncio.get_running_loop().call_later(LOOKUP_SECONDS, self.send_reply, reply, client)

    def send_reply(self, reply: bytes, client: tuple[str, int]) -> None:
        with contextlib.suppress(BlockingIOError):
            self.dns.sendto(reply, client)

    def look_up(self, query: bytes) -> bytes | None:
        second = int(time.monotonic())
        self.queries_by_second[second] += 1
        if self.dns_rate and self.queries_by_second[second] > self.dns_rate:
            return None

        question = query[12 : query.index(0, 12) + 5]
        number = question[2 : 1 + question[0]]
        kind = kind_of(int(number)) if number.isdigit() else Kind.NO_NAME
        if kind is Kind.SILENT_NAME_SERVER:
            return None
        record = b""
        if kind is not Kind.NO_NAME and question[-4:-2] == b"\0\1":
            self.observed.lookups += kind is Kind.LIVE
            address = IPv4Address("127.1.0.1") + int(number) % self.addresses
            record = struct.pack(">HHHIH", 0xC00C, 1, 1, 300, 4) + address.packed
        flags = 0x8183 if kind is Kind.NO_NAME else 0x8180
        return query[:2] + struct.pack(">5H", flags, 1, bool(record), 0, 0) + question + record

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        is_new = True
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            while True:
                words = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split()
                host = int(words[words.index("host:") + 1][1:].partition(".")[0])
                if kind_of(host) is Kind.HANGS:
                    continue
                self.observed.handshakes += is_new
                is_new = False
                await self.think(host)
                writer.write(self.respond(host, words[1]))

    async def think(self, host: int) -> None:
        """Takes 100 to 700 ms."""
        address = host % self.addresses
        self.in_flight[address] += 1
        self.all_in_flight += 1
        self.observed.max_per_address = max(self.observed.max_per_address, self.in_flight[address])
        self.observed.max_in_flight = max(self.observed.max_in_flight, self.all_in_flight)
        await asyncio.sleep(0.1 + host * 173 % 601 / 1000)
        self.in_flight[address] -= 1
        self.all_in_flight -= 1

    def respond(self, host: int, path: str) -> bytes:
        if path not in self.paths:
            return b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"
        url = origin_of(host) + path
        self.observed.repeats += url in self.observed.served_at
        self.observed.served_at.setdefault(url, time.monotonic())
        body = self.bodies[(host + self.paths.index(path)) % PAGE_VARIANTS]
        head = f"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Encoding: gzip\r\nContent-Length: {len(body)}\r\n\r\n"
        return head.encode() + body
