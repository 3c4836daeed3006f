"""A web server that measures the gaps between the requests to each host.

The times are the kernel's receive timestamps, so they do not depend on when a busy machine lets the server run.
"""

import socket
import struct
import time
from collections import defaultdict, deque
from itertools import pairwise

from kit import NOT_FOUND, Handler, Request, Route, Site

SO_TIMESTAMPNS = 35  # From Linux's <asm-generic/socket.h>.
TIMESPEC = struct.Struct("ll")
# In seconds, as in the drills.
TOLERANCE = 0.05


def host_of(request: Request | Handler) -> str:
    return request.headers["Host"].partition(":")[0]


class TimedHandler(Handler):
    server: "TimedServer"

    def handle_one_request(self) -> None:
        # The crawler does not pipeline, so the next request is never in the reader's buffer.
        _, self.ancillary, _, _ = self.connection.recvmsg(1, socket.CMSG_SPACE(TIMESPEC.size), socket.MSG_PEEK)
        super().handle_one_request()

    def do_GET(self) -> None:
        [(_, _, timestamp)] = self.ancillary
        seconds, nanoseconds = TIMESPEC.unpack(timestamp)
        self.server.arrivals[host_of(self)].append((seconds + nanoseconds / 1e9, self.path))
        super().do_GET()


class TimedServer(Site):
    def __init__(self, name: str, delay: float, answer: Route):
        super().__init__({"/robots.txt": NOT_FOUND}, default=answer)
        self.name, self.delay = name, delay
        self.arrivals: dict[str, list[tuple[float, str]]] = defaultdict(list)
        self.log = deque(maxlen=0)  # Whole requests are too large to keep for hours.
        self.RequestHandlerClass = TimedHandler
        self.socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)

    def count(self) -> int:
        return sum(map(len, list(self.arrivals.values())))

    def check_delays(self, exempt_path: str | None = None) -> None:
        gaps = sorted(
            (end - start, f"{host}: {first} and {second} at {time.strftime('%T', time.gmtime(end))} UTC")
            for host, arrivals in list(self.arrivals.items())
            for (start, first), (end, second) in pairwise(sorted(it for it in arrivals if it[1] != exempt_path))
        )
        print(f"{self.name}: the shortest of {len(gaps)} gaps is {gaps[0][0]:.3f} s, with a delay of {self.delay} s")
        early = [gap for gap in gaps if gap[0] < self.delay - TOLERANCE]
        assert not early, f"{self.name}: {len(early)} requests came early: {early[:10]}"
