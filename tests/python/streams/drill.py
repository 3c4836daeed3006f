"""Kills and isolates the leader under producers and two groups. STREAMS_FAULTS sets the number of faults."""

import itertools
import os
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field

import pytest
import redis

from clients.relay import Network
from kit import Cluster, equal, wait_for
from streams.harness import REDIS, Wire, client, port_of

FAULTS, GROUPS = int(os.environ.get("STREAMS_FAULTS", 2)), ["billing", "mail"]


def number(id):
    return tuple(map(int, id.split("-")))


@dataclass
class History:
    # For each acknowledged XADD: when it was sent and answered, its id and its value.
    added: list = field(default_factory=list)
    # For each group, the ids and values that it has read.
    read: dict = field(default_factory=lambda: {group: set() for group in GROUPS})

    def violations(self, stream):
        """`stream` has the ids and values at the end."""
        ids, kept = [number(id) for id, _ in stream], set(stream)
        found = [f"lost {id} {value}" for _, _, id, value in self.added if (id, value) not in kept]
        found += [f"repeated {value}" for value, count in Counter(value for _, value in stream).items() if count > 1]
        found += [f"unordered {later}" for earlier, later in itertools.pairwise(ids) if earlier >= later]

        answered, greatest = sorted(self.added, key=lambda it: it[1], reverse=True), (0, 0)
        for sent, _, id, _ in sorted(self.added):
            while answered and answered[-1][1] < sent:
                greatest = max(greatest, number(answered.pop()[2]))
            found += [f"backwards {id}"] * (number(id) <= greatest)

        for group, read in self.read.items():
            found += [f"missed by {group} {it}" for it in kept - read] + [f"invented for {group} {it}" for it in read - kept]
        return found


def keep_calling(node, stop, call):
    """Runs `call` until `stop` is set. It learns whether it has a new connection, as after an error."""
    streams = None
    while not stop.is_set():
        try:
            is_new, streams = not streams, streams or client(node)
            call(streams, is_new)
        except (redis.RedisError, AssertionError):
            streams = None
            stop.wait(0.1)


def unfinished(streams):
    return [f"unfinished {group}" for group in streams.xinfo_groups("s") if group["pending"] or group["lag"]]


def leader_of(cluster):
    leader = wait_for("a leader", lambda: cluster.json("cluster", "status")["groups"][1]["leader"])
    return next(node for node in cluster.nodes if node.id == leader)


def test_no_acknowledged_entry_is_lost():
    network = Network()
    cluster = Cluster(3, REDIS, bootstrap=["--groups", 1], node_type=network.node)
    cluster.wait_until_all_vote()
    for group in GROUPS:
        client(cluster.nodes[0]).xgroup_create("s", group, 0, mkstream=True)
    history, values, progress = History(), itertools.count(), Counter()
    producers_stop, consumers_stop = threading.Event(), threading.Event()

    def produce(node):
        def call(streams, _):
            # Single entries and pipelines take turns.
            batch, pipeline = [str(next(values)) for _ in range(1 + progress[node] % 2 * 4)], streams.pipeline(transaction=False)
            for value in batch:
                pipeline.xadd("s", {"v": value})
            sent, ids = time.monotonic(), pipeline.execute()
            history.added.extend([(sent, time.monotonic(), id, value) for id, value in zip(ids, batch, strict=True)])
            progress[node] += 1

        keep_calling(node, producers_stop, call)

    def consume(node, group):
        def call(streams, is_new):
            # Entries may be pending for this consumer only after an error.
            for _, entries in streams.xreadgroup(group, f"node-{node.id}", {"s": 0 if is_new else ">"}, block=500):
                history.read[group].update((id, fields["v"]) for id, fields in entries)
                if entries:
                    streams.xack("s", group, *(id for id, _ in entries))

        keep_calling(node, consumers_stop, call)

    def wait_for_progress(nodes):
        before = progress.copy()
        wait_for("writes through each node", lambda: all(progress[node] > before[node] + 20 for node in nodes))

    with ThreadPoolExecutor(9) as pool:
        try:
            producers = [pool.submit(produce, node) for node in cluster.nodes]
            consumers = [pool.submit(consume, node, group) for node in cluster.nodes for group in GROUPS]
            for fault in range(FAULTS):
                wait_for_progress(cluster.nodes)
                leader = leader_of(cluster)
                if fault % 2:
                    leader.kill()
                else:
                    network.isolated = leader
                wait_for_progress([node for node in cluster.nodes if node is not leader])
                network.isolated = None
                if fault % 2:
                    leader.start()
            wait_for_progress(cluster.nodes)
            producers_stop.set()
            for producer in producers:
                producer.result()
            streams = client(cluster.nodes[0])
            with suppress(AssertionError):
                wait_for("the groups to finish", lambda: not unfinished(streams))
        finally:
            producers_stop.set()
            consumers_stop.set()
        for consumer in consumers:
            consumer.result()

    violations = history.violations([(id, fields["v"]) for id, fields in streams.xrange("s")]) + unfinished(streams)
    print(f"{len(history.added)} entries acknowledged through {FAULTS} faults")
    assert not violations, f"promise 1: {violations[:5]}"


@pytest.mark.parametrize(
    ("stream", "added", "expected"),
    [
        ("1-0:a", [(0, 1, "1-0", "a"), (2, 3, "2-0", "b")], "lost"),
        ("1-0:a 2-0:a", [(0, 1, "1-0", "a")], "repeated"),
        ("2-0:a 1-0:b", [], "unordered"),
        ("1-0:b 2-0:a", [(0, 1, "2-0", "a"), (2, 3, "1-0", "b")], "backwards"),
        ("1-0:a 2-0:unread", [], "missed"),
    ],
)
def test_the_checker_finds_each_fault(stream, added, expected):
    stream = [tuple(entry.split(":")) for entry in stream.split()]
    history = History(added, {"g": {entry for entry in stream if entry[1] != "unread"}})
    equal([violation.split()[0] for violation in history.violations(stream)], [expected])


def test_a_node_without_quorum_tells_its_blocked_readers():
    cluster = Cluster(3, REDIS, bootstrap=["--groups", 1])
    cluster.wait_until_all_vote()
    lone = leader_of(cluster)
    client(lone).xgroup_create("s", "g", 0, mkstream=True)
    readers = [Wire(port_of(lone)) for _ in range(6)]
    readers[0].block("XREAD", "BLOCK", 0, "STREAMS", "s", "$")
    for reader in readers[1:]:
        reader.block("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")

    for node in cluster.nodes:
        if node is not lone:
            node.kill()
    assert {reader.read().split()[0] for reader in readers} <= {b"-CLUSTERDOWN", b"-ERR"}
