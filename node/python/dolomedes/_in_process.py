"""Runs the callbacks in the script. The crawler's handler only passes its standard input and output here."""

import select
import shlex
import socket
import sys
from contextlib import ExitStack, suppress

from ._callbacks import Callbacks
from ._handler import Handler

RELAY = "import signal, socket; socket.send_fds(socket.socket(fileno={}), [b'.'], [0, 1]); signal.pause()"


class InProcess:
    def __init__(self, callbacks: Callbacks) -> None:
        self._callbacks = callbacks
        self._own, self._shared = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._handler: Handler | None = None
        self._pipes = ExitStack()
        self.descriptor = self._shared.fileno()
        self.command = shlex.join([sys.executable, "-I", "-S", "-c", RELAY.format(self.descriptor)])
        # A call waits for the debugger, and for the body of the script's loop.
        self.options = {"handler-workers": 1, "handler-timeout": "24h"}

    def serve(self, seconds: float) -> None:
        """Waits so long for a page, and runs its callback."""
        poll = select.poll()
        poll.register(self._own, select.POLLIN)
        if self._handler:
            poll.register(self._handler.pages, select.POLLIN)
        ready = dict(poll.poll(seconds * 1_000))
        try:
            if self._own.fileno() in ready:
                self._disconnect()
                _, (pages, replies), _, _ = socket.recv_fds(self._own, 1, 2)
                enter = self._pipes.enter_context
                self._handler = Handler(self._callbacks, enter(open(pages, "rb")), enter(open(replies, "wb")), lambda *_: [])
            elif ready and self._handler and not self._handler.serve_one():
                self._disconnect()
        except BrokenPipeError:
            self._disconnect()

    def _disconnect(self) -> None:
        self._handler = None
        with suppress(BrokenPipeError):
            self._pipes.close()

    def close(self) -> None:
        self._disconnect()
        self._own.close()
        self._shared.close()
