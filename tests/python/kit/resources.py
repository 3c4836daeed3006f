"""Temporary files and ports, and the stack that releases them along with the kit's processes and sites."""

import atexit
import shutil
import socket
import tempfile
from contextlib import ExitStack
from pathlib import Path

cleanup = ExitStack()  # Unwound after each test, and when a script exits.
atexit.register(cleanup.close)


def temporary_directory() -> Path:
    path = tempfile.mkdtemp(prefix="dolomedes-test-")
    cleanup.callback(shutil.rmtree, path, ignore_errors=True)
    return Path(path)


def write_file(name: str, text: str) -> Path:
    path = temporary_directory() / name
    path.write_text(text)
    return path


def free_port() -> int:
    """Reserves a port on loopback. Linux gives it to no other test, but a server with SO_REUSEADDR can listen on it."""
    reservation = cleanup.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return int(reservation.getsockname()[1])
