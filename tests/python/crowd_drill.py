"""Restarts each member under 10,000 watchers and 500 stalled readers: `tests/run --long crowd`."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

from crowds.clients import PREFIX, Watchers, stalled_reader, submit_table
from kit import HTTP, Cluster, dolomedes, wait_for

WATCHERS, READERS, MAX_MIB = 10_000, 500, 1024
PATHS = [f"/v1/jobs/shop/{path}" for path in ["items"] * 22 + ["pages", "current", "download?kind=items"]]


def peak_mib(node):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) >> 10


def connections(node):
    """With the one that asks."""
    return int(re.search(r"^crawler_client_connections (\d+)", node.call("GET", "/metrics").text, re.MULTILINE)[1])


def write(node, value):
    """Returns the seconds that it takes."""
    began = time.monotonic()
    dolomedes("registry", "set", f"{PREFIX}key", value, "--insecure", "--to", node.address).finish()
    return time.monotonic() - began


@pytest.mark.timeout(0)
def test_writes_go_on():
    cluster = Cluster(3, HTTP)
    submit_table(cluster, 10)
    for turn in range(3):
        victim, watched, read = cluster.nodes[turn:] + cluster.nodes[:turn]
        watchers = Watchers(watched.address, WATCHERS)
        wait_for("the watchers", lambda watchers=watchers: watchers.watching() == WATCHERS)
        # A reader is dropped after a minute, so they have to come quickly. Those that are gone by now are replaced.
        with ThreadPoolExecutor(16) as pool:
            readers = list(pool.map(partial(stalled_reader, read), PATHS * (READERS // len(PATHS))))
        while connections(read) <= READERS:
            readers.append(stalled_reader(read, PATHS[0]))
        print(f"{connections(read) - 1} readers have stalled")
        peaks = [peak_mib(victim)]

        victim.kill()
        times = [write(read, "down")]
        victim.start()
        times += [write(node, "up") for node in (victim, read) * 5]
        wait_for("the watchers", lambda watchers=watchers: watchers.watching() == WATCHERS)
        write(victim, f"turn {turn}")
        wait_for("the change", lambda watchers=watchers, turn=turn: watchers.have_seen(f"turn {turn}") == WATCHERS)
        wait_for("health", lambda: cluster("cluster", "health", "--strict", code=None).process.returncode == 0)
        assert read.call("GET", "/v1/jobs").status == 200

        peaks += [peak_mib(watched), peak_mib(read)]
        print(f"node {victim.id}: writes take {sorted(times)[5]:.2f} s, and at most {max(times):.2f} s; peaks of {peaks} MiB")
        assert max(peaks) < MAX_MIB
        watchers.close()
        for reader in readers:
            reader.close()
