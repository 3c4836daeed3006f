"""Kills the programs that this process has started, also if it dies without cleaning up.

PR_SET_PDEATHSIG would kill a program as soon as the thread that started it ends, and would miss a node under strace.
"""

import subprocess
import threading
from functools import cache

# The kernel sends SIGHUP to a group that loses its parent while a member is stopped.
SCRIPT = "trap '' HUP; read line; kill -s KILL 0"
LOCK = threading.Lock()


def start_watchdog() -> subprocess.Popen[bytes]:
    """Starts the leader of a new process group. It kills that group when its standard input closes."""
    return subprocess.Popen(["/bin/sh", "-c", SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, process_group=0)


shared_watchdog = cache(start_watchdog)


def watched_group() -> int:
    """A `process_group` for `Popen`, whose members end with this process."""
    with LOCK:
        return shared_watchdog().pid
