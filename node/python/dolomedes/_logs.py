"""Passes what workers log to the script's loggers."""

import json
import logging
import socket
import threading

MAX_TEXT = 8_000
MAX_BYTES = 1 << 18


def loggers() -> list[logging.Logger]:
    return [logging.root, *(it for it in list(logging.root.manager.loggerDict.values()) if isinstance(it, logging.Logger))]


class Receiver:
    """In the script."""

    def __init__(self) -> None:
        self._own, self._shared = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.descriptor = self._shared.fileno()
        self.settings = json.dumps([self.descriptor, {it.name: it.level for it in loggers() if it.level or it.handlers}])
        self._thread = threading.Thread(target=self._receive, daemon=True)
        self._thread.start()

    def _receive(self) -> None:
        while message := self._own.recv(MAX_BYTES):
            record = logging.makeLogRecord(json.loads(message))
            logger = logging.getLogger(record.name)
            if logger.isEnabledFor(record.levelno):
                logger.handle(record)

    def close(self) -> None:
        self._shared.shutdown(socket.SHUT_WR)
        self._thread.join()
        self._shared.close()
        self._own.close()


class Sender(logging.Handler):
    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._socket = socket.socket(fileno=descriptor)

    def emit(self, record: logging.LogRecord) -> None:
        try:
            fields = {**vars(record), "msg": self.format(record)[:MAX_TEXT]}
            fields |= dict.fromkeys(["args", "message", "exc_info", "exc_text", "stack_info"])
            self._socket.send(json.dumps(fields, default=str).encode())
        except (OSError, TypeError, ValueError):
            self.handleError(record)


def forward(settings: str) -> None:
    """In a worker, after its imports, whose handlers the script has too."""
    descriptor, levels = json.loads(settings)
    for name, level in levels.items():
        logger = logging.getLogger(name)
        logger.setLevel(level)
        logger.handlers.clear()
        logger.propagate = True
    logging.root.addHandler(Sender(descriptor))
