"""On a busy machine, Raft comes first, and then the work that it may have to wait for."""

import os
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from kit import Node, equal


def test_flushes_run_before_compactions_and_requests():
    node, niceness = Node(), defaultdict(set)
    for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
        with suppress(OSError):
            value = os.getpriority(os.PRIO_PROCESS, int(thread.name))
            niceness[(thread / "comm").read_text().strip()].add(value)

    equal([niceness["rocksdb:high"], niceness["rocksdb:low"], max(niceness["node"])], [{5}, {10}, 10])
