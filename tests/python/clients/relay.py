"""Partitions between nodes that leave their clients connected. They need no privileges."""

import socket
import threading
from contextlib import suppress

from kit import Node, cleanup, free_port


class Network:
    """Makes the nodes of a `Cluster`, each behind a relay that knows which node a connection comes from."""

    def __init__(self):
        self.nodes, self.isolated = {}, None

    def node(self, *flags, **options):
        listener, port = socket.create_server(("127.0.0.1", 0)), free_port()
        cleanup.callback(listener.close)
        cleanup.callback(listener.shutdown, socket.SHUT_RDWR)
        threading.Thread(target=self.accept, args=(listener, port), daemon=True).start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        node = self.nodes[port] = Node(*flags, f"--advertise={address}", port=port, **options)
        node.address = address
        return node

    def accept(self, listener, port):
        with suppress(OSError):
            while True:
                near, source = listener.accept()
                threading.Thread(target=self.relay, args=(near, source, port), daemon=True).start()

    def relay(self, near, source, port):
        ends, senders = (source, near.getsockname()), {}

        def is_cut():
            # Another thread may end the partition meanwhile.
            isolated = self.isolated
            if not isolated:
                return False
            if not senders:
                senders.update({node: node.has_connection(*ends) for node in self.nodes.values()})
            return senders[isolated] or self.nodes[port] is isolated and any(senders.values())

        def copy(origin, target):
            with suppress(OSError):
                while data := origin.recv(1 << 16):
                    if not is_cut():
                        target.sendall(data)
                if not is_cut():
                    target.shutdown(socket.SHUT_WR)

        with near, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
            for end in near, far:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            back = threading.Thread(target=copy, args=(far, near), daemon=True)
            back.start()
            copy(near, far)
            back.join()
