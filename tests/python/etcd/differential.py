"""Sends the same random calls to etcd and to a node. ETCD_SEEDS sets the number of sequences."""

import os
import random

import pytest
from aetcd.rpc import rpc_pb2 as pb
from google.protobuf.json_format import MessageToDict

from etcd.harness import Client, Watches, lone_port, real_etcd

SEEDS, CALLS = int(os.environ.get("ETCD_SEEDS", 3)), 600
# Go's sort is stable only for a few keys, and ties must agree.
KEYS = [b"a", b"a\0", b"a/1", b"b", b"b\xff", b"c"]
LEASES = [7, 1 << 62, -5]
LAST = b"z"


class Calls:
    def __init__(self, seed):
        self.random, self.revision, self.compacted = random.Random(seed), 1, 0

    def maybe(self, chance, *values):
        return self.random.choice(values) if self.random.random() < chance else None

    def key(self):
        return self.random.choice(KEYS) if self.random.random() < 0.99 else b""

    def keys(self):
        return {"key": self.key(), "range_end": self.maybe(0.6, b"\0", b"a0", *KEYS)}

    def recent(self):
        return self.revision - self.random.randint(-1, 12)

    def range(self, is_alone=True):
        maybe = self.maybe
        order = maybe(0.4, 1, 2)
        # With a limit and a target but no order, etcd sorts only the first keys.
        target = maybe(0.6, 1, 2, 3, 4) if order else None
        bounds = {f"{side}_{kind}_revision": maybe(0.08, self.recent()) for side in ("min", "max") for kind in ("mod", "create")}
        revision = maybe(0.4, self.recent(), self.revision - self.random.randint(0, 80)) if is_alone else None
        options = {"keys_only": maybe(0.2, True), "count_only": maybe(0.1, True), "serializable": maybe(0.1, True)}
        return pb.RangeRequest(**self.keys(), **bounds, **options, limit=maybe(0.4, 1, 2, 3, -1), revision=revision, sort_order=order, sort_target=target)

    def put(self):
        maybe = self.maybe
        ignored = maybe(0.1, {"ignore_value": True}, {"ignore_lease": True}) or {"lease": maybe(0.2, *LEASES)}
        value = maybe(0.1 if "ignore_value" in ignored else 0.9, b"1", b"2", b"\xff" * 300)
        return pb.PutRequest(key=self.key(), value=value, prev_kv=maybe(0.4, True), **ignored)

    def delete(self):
        return pb.DeleteRangeRequest(key=self.key(), range_end=self.maybe(0.3, *KEYS), prev_kv=self.maybe(0.5, True))

    def compare(self):
        operands = [("version", self.random.randint(0, 3)), ("create_revision", self.maybe(0.6, self.recent()) or 0), ("mod_revision", self.recent())]
        operands += [("value", b"1"), ("lease", self.random.choice([0, *LEASES]))]
        target = self.random.randrange(5)
        name, operand = operands[target] if self.random.random() < 0.9 else self.random.choice(operands)
        return pb.Compare(key=self.key(), range_end=self.maybe(0.2, b"\0", *KEYS), result=self.random.randrange(4), target=target, **{name: operand})

    def ops(self, depth):
        makers = {"request_range": lambda: self.range(False), "request_put": self.put, "request_delete_range": self.delete}
        kinds = self.random.choices(list(makers), [3, 4, 1], k=self.random.randint(0, 3))
        ops = [pb.RequestOp(**{kind: makers[kind]()}) for kind in kinds]
        if depth and self.random.random() < 0.3:
            ops.insert(self.random.randint(0, len(ops)), pb.RequestOp(request_txn=self.txn(depth - 1)))
        return ops

    def txn(self, depth=2):
        return pb.TxnRequest(compare=[self.compare() for _ in range(self.random.randint(0, 2))], success=self.ops(depth), failure=self.ops(depth))

    def next(self):
        lease = self.random.choice(LEASES)
        calls = [
            (8, "Range", self.range),
            (8, "Put", self.put),
            (2, "DeleteRange", self.delete),
            (8, "Txn", self.txn),
            (0.3, "Compact", lambda: pb.CompactionRequest(revision=max(self.recent(), 2))),
            (2, "LeaseGrant", lambda: pb.LeaseGrantRequest(ID=lease, TTL=self.random.choice([600, 900, 10**10]))),
            (1, "LeaseRevoke", lambda: pb.LeaseRevokeRequest(ID=lease)),
            (1, "LeaseKeepAlive", lambda: pb.LeaseKeepAliveRequest(ID=lease)),
            (1, "LeaseTimeToLive", lambda: pb.LeaseTimeToLiveRequest(ID=lease, keys=self.maybe(0.7, True))),
            (0.5, "LeaseLeases", pb.LeaseLeasesRequest),
        ]
        _, method, make = self.random.choices(calls, [call[0] for call in calls])[0]
        return method, make()

    def watch(self):
        key, end = sorted(self.random.sample(KEYS, 2))
        filters = self.maybe(0.4, [0], [1])
        return {"key": key, "range_end": self.maybe(0.7, end, b"\0"), "filters": filters, "prev_kv": self.maybe(0.6, True)}


def comparable(method, reply):
    """Without what differs by design: the ids of the server, the time that is left, and the order of sets."""
    if isinstance(reply, tuple):
        return reply
    found = MessageToDict(reply)
    found["header"] = found["header"]["revision"]
    for op in transactions(found):
        op.pop("header", None)
    if method == "LeaseTimeToLive":
        found |= {"TTL": reply.TTL > 0 or reply.TTL, "keys": sorted(reply.keys)}
    if method == "LeaseLeases":
        found["leases"] = sorted(lease.ID for lease in reply.leases)
    return found


def transactions(reply):
    """The nested ones, whose headers etcd leaves empty."""
    for op in reply.get("responses", []):
        if "responseTxn" in op:
            yield op["responseTxn"]
            yield from transactions(op["responseTxn"])


def watched(client, options, start, count):
    """The first events from `start` on, or the refusal."""
    stream = Watches(client).create(**options, start_revision=start)
    return stream.events(count) if count else (lambda reply: (reply.canceled, reply.compact_revision))(stream.read())


@pytest.mark.parametrize("seed", range(SEEDS))
def test_replies_revisions_and_events_agree(seed):
    calls, clients = Calls(seed), [Client(real_etcd()), Client(lone_port())]
    # Without `prev_kv`, which etcd looks up later and may have compacted by then.
    live = [Watches(client).create(b"\0", range_end=b"\0") for client in clients]

    for step in range(CALLS):
        method, request = calls.next()
        expected, actual = (client(method, iter([request]) if method == "LeaseKeepAlive" else request) for client in clients)
        assert comparable(method, actual) == comparable(method, expected), f"step {step}: {method} {request}"
        if not isinstance(expected, tuple):
            calls.revision = expected.header.revision
            calls.compacted = request.revision if method == "Compact" else calls.compacted

    histories = []
    for client, stream in zip(clients, live, strict=True):
        client.put(LAST)
        histories.append(stream.events(1))
        while histories[-1][-1].kv.key != LAST:
            histories[-1] += stream.events(1)
    assert histories[1] == histories[0] and len(histories[0]) > 100

    for _ in range(10):
        options, start = calls.watch(), calls.random.randint(calls.compacted + 1, calls.revision + 1)
        key, end = options["key"], options["range_end"] or options["key"] + b"\0"
        events = [it for it in histories[0] if it.kv.mod_revision >= start and it.type not in (options["filters"] or [])]
        if count := sum(key <= it.kv.key and (end == b"\0" or it.kv.key < end) for it in events):
            expected, actual = (watched(client, options, start, count) for client in clients)
            assert actual == expected, (options, start)
    if calls.compacted:
        assert [watched(client, {"key": b"a"}, calls.compacted - 1, 0) for client in clients] == [(True, calls.compacted)] * 2


def test_limits_and_the_ids_of_watches_agree():
    def puts(count):
        return [pb.RequestOp(request_put=pb.PutRequest(key=b"%d" % n)) for n in range(count)]

    calls = [("Txn", pb.TxnRequest(success=puts(count))) for count in (128, 129)]
    calls += [("Txn", pb.TxnRequest(success=[pb.RequestOp(request_txn=pb.TxnRequest(failure=puts(count)))])) for count in (127, 128)]
    calls += [("Put", pb.PutRequest(key=b"k", value=b"x" * size)) for size in (1_570_000, 1_580_000)]
    calls += [("Txn", pb.TxnRequest(success=[pb.RequestOp()])), ("Put", pb.PutRequest(key=b"k", lease=1, ignore_lease=True))]
    calls += [("LeaseGrant", pb.LeaseGrantRequest(ID=3, TTL=0)), ("Compact", pb.CompactionRequest(revision=99))]
    requests = [{"create_request": pb.WatchCreateRequest(key=b"w", watch_id=id)} for id in (0, 1, 0, 1, 40)]
    requests += [{"create_request": pb.WatchCreateRequest(key=b"w", range_end=b"a")}, {"cancel_request": pb.WatchCancelRequest(watch_id=2)}]
    requests += [{"progress_request": pb.WatchProgressRequest()}]

    def answers(client):
        found, stream = [comparable(method, client(method, request)) for method, request in calls], Watches(client)
        for request in requests:
            stream.send(**request)
            found.append(comparable("Watch", stream.read()))
        return found

    assert answers(Client(lone_port())) == answers(Client(real_etcd()))
