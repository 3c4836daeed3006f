"""Thousands of gRPC watchers and stalled HTTP readers, on one thread."""

import resource
import selectors
import socket
import threading

from kit import Site, cleanup, html, links

PREFIX = "crowd/"
DATA, HEADERS, RESET, SETTINGS, PING, WINDOW = 0, 1, 3, 4, 6, 8
RULES = "rules: [{name: row, match: {url: /list/}, each: {css: p}, key: [id], fields: {id: {css: b}, text: {css: i}}}]"


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


def connect(address, buffer=None):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    host, port = address.rsplit(":", 1)
    client = cleanup.enter_context(socket.socket())
    if buffer:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer)
    client.settimeout(90)
    client.connect((host, int(port)))
    return client


class Connection:
    def __init__(self, address, reads):
        self.socket, self.address, self.reads = connect(address), address, reads
        self.unread, self.next_stream, self.watching, self.seen = b"", 1, set(), {}
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0))

    def watch(self):
        fields = {":method": "POST", ":scheme": "http", ":authority": self.address, ":path": "/dolomedes.v1.Registry/Watch"}
        fields |= {"content-type": "application/grpc", "te": "trailers"}
        block = b"".join(b"\0%c%b%c%b" % (len(name), name.encode(), len(value), value.encode()) for name, value in fields.items())
        request = b"\x0a%c%b" % (len(PREFIX), PREFIX.encode())
        stream, self.next_stream = self.next_stream, self.next_stream + 2
        self.socket.sendall(frame(HEADERS, 4, stream, block) + frame(DATA, 1, stream, len(request).to_bytes(5) + request))

    def receive(self):
        """Returns the number of watches that have ended."""
        data = self.socket.recv(1 << 16)
        if not data:
            raise ConnectionError
        self.unread, ended = self.unread + data, 0
        while len(self.unread) >= (end := 9 + int.from_bytes(self.unread[:3])):
            kind, is_last, stream, payload = self.unread[3], self.unread[4] & 1, int.from_bytes(self.unread[5:9]), self.unread[9:end]
            self.unread = self.unread[end:]
            if kind in (SETTINGS, PING) and not is_last:
                self.socket.sendall(frame(kind, 1, 0, payload * (kind == PING)))
            elif kind == DATA and payload:
                self.watching.add(stream)
                self.seen[stream] = payload[-200:]
                if self.reads:
                    self.socket.sendall(b"".join(frame(WINDOW, 0, to, len(payload).to_bytes(4)) for to in (0, stream)))
            elif kind == RESET or kind == HEADERS and is_last:
                self.watching.discard(stream)
                self.seen.pop(stream, None)
                ended += 1
        return ended


class Watchers:
    """Each watches the keys under PREFIX, and starts again if its watch ends. Without `reads`, they only answer pings."""

    def __init__(self, address, connections, each=1, reads=True):
        self.all, self.selector, self.closed = [], selectors.DefaultSelector(), threading.Event()
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()
        for _ in range(connections):
            connection = Connection(address, reads)
            for _ in range(each):
                connection.watch()
            self.all.append(connection)
            self.selector.register(connection.socket, selectors.EVENT_READ, connection)
        cleanup.callback(self.close)

    def serve(self):
        while not self.closed.is_set():
            for key, _ in self.selector.select(0.1):
                try:
                    for _ in range(key.data.receive()):
                        key.data.watch()
                except OSError:
                    self.selector.unregister(key.fileobj)
                    key.data.watching.clear()

    def watching(self):
        return sum(len(connection.watching) for connection in self.all)

    def have_seen(self, text):
        return sum(text.encode() in payload for connection in self.all for payload in list(connection.seen.values()))

    def close(self):
        self.closed.set()
        self.thread.join()
        for connection in self.all:
            connection.socket.close()


def stalled_reader(node, path):
    """It waits for its reply to begin and then reads nothing, as a suspended program does."""
    reader = connect(node.http_address, 4096)
    reader.sendall(f"GET {path} HTTP/1.1\r\nHost: {node.http_address}\r\n\r\n".encode())
    head = reader.recv(1000, socket.MSG_PEEK)
    assert head.startswith(b"HTTP/1.1 200"), head
    return reader


def submit_table(cluster, megabytes):
    """Finishes the job `shop`, whose items have about this size."""

    def listing(request):
        return html("".join(f"<p><b>{request.path}-{row}</b><i>{'x' * 10_000}</i>" for row in range(100)))

    site = Site({"/": html(links(*(f"/list/{number}" for number in range(megabytes)))), "/robots.txt": html("")}, default=listing)
    cluster("job", "submit", "--name", "shop", "--seed", site.url(), "--rules-text", RULES, "--allow-net", "127.0.0.1/32", "--delay", 0, "--wait")
