"""What a comparison with Redis does not show: blocking, limits, security, snapshots and metrics."""

import os
import time
from pathlib import Path

import pytest
import redis

from kit import HTTP, Cluster, Node, contains, dolomedes, equal, temporary_directory, wait_for
from streams.harness import REDIS, Wire, client, encode, lone_node, port_of

MIB = 1 << 20


def test_blocked_readers_on_any_node_get_new_entries():
    cluster = Cluster(3, REDIS, bootstrap=["--groups", 1])
    ports = [port_of(node) for node in cluster.nodes]
    writer = Wire(ports[0])
    writer("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    in_group = ["XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "BLOCK", 0, "STREAMS", "s", ">"]
    gone, readers, members = Wire(ports[0]), list(map(Wire, ports)), list(map(Wire, ports * 3))
    gone.block(*in_group)
    gone.close()
    for reader in readers:
        reader.block("XREAD", "BLOCK", 0, "STREAMS", "other", "s", "$", "$")
    for member in members:
        member.block(*in_group)

    ids = [writer("XADD", "s", "*", "n", n) for n in range(len(members))]
    assert abs(int(ids[0].partition("-")[0]) / 1000 - time.time()) < 60
    equal([reader.read()[0][1][0][0] for reader in readers], [ids[0]] * 3)
    equal(sorted(member.read()[0][1][0][0] for member in members), sorted(ids))

    for change, error in [(["XGROUP", "DESTROY", "s", "g"], b"-NOGROUP"), (["DEL", "s"], b"-UNBLOCKED")]:
        for member in members:
            member.block(*in_group)
        writer(*change)
        equal({member.read().split()[0] for member in members}, {error})
        writer("XGROUP", "CREATE", "s", "g", "$")


def test_long_replies_are_whole():
    streams = client(lone_node(), decode_responses=False)
    values = [os.urandom(MIB - 1) for _ in range(9)] + [b"%d" % n for n in range(60_000)]
    # The pipeline is sent before any reply is read.
    pipeline = streams.pipeline(transaction=False)
    for value in values:
        pipeline.xadd("s", {"v": value})
    entries = [(id, {b"v": value}) for id, value in zip(pipeline.execute(), values, strict=True)]
    ids = [id for id, _ in entries]

    assert streams.xrange("s") == entries and streams.xrevrange("s", count=60_008) == entries[:0:-1]
    streams.xgroup_create("s", "g", 0)
    for position in ">", 0:
        assert streams.xreadgroup("g", "c", {"s": position}) == [[b"s", entries]]
    assert streams.xclaim("s", "g", "d", 0, ids[:20]) == entries[:20]
    assert [it["message_id"] for it in streams.xpending_range("s", "g", "-", "+", 10**6)] == ids
    with pytest.raises(redis.ResponseError, match="too large"):
        streams.pipeline().xrange("s").execute()

    equal((streams.xgroup_delconsumer("s", "g", "c"), streams.xpending("s", "g")["pending"]), (len(ids) - 20, 20))
    equal(streams.xtrim("s", 50_000, approximate=True), 10_000)
    equal(streams.xtrim("s", 50_000, approximate=True), 0)
    equal((streams.xtrim("s", 1, approximate=False), streams.xrange("s")), (50_008, entries[-1:]))


@pytest.mark.parametrize("in_transaction", [True, False])
def test_a_long_trim_spares_what_is_added_after_it(in_transaction):
    streams = client(lone_node())
    for _ in range(60):
        streams.xadd("s", {"v": "x" * (MIB - 1)})
    trimmed, id = streams.pipeline(in_transaction).xtrim("s", 0, approximate=False).xadd("s", {"v": 1}).execute()
    equal((trimmed, streams.xrange("s")), (60, [(id, {"v": "1"})]))


def test_what_is_too_large_is_refused_without_effect():
    node = lone_node()
    streams, wire = client(node), Wire(port_of(node))
    with pytest.raises(redis.ResponseError, match="1 MiB"):
        streams.xadd("s", {"v": "x" * MIB})
    transaction = streams.pipeline()
    for _ in range(3):
        transaction.xadd("s", {"v": "x" * (MIB - 1)})
    with pytest.raises(redis.ResponseError, match="2 MiB"):
        transaction.execute()
    for key, size in [("s", MIB), ("s", 3 * MIB), ("k" * 2000, 1)]:
        with pytest.raises(redis.ResponseError, match="at most"):
            streams.pipeline().xadd("s", {"v": 1}).xadd(key, {"v": "x" * size}).execute()
    with pytest.raises(redis.ResponseError, match="unknown command 'SET'"):
        streams.pipeline().xadd("s", {"v": 1}).set("a", 1).execute()

    wire.socket.sendall(b"*5\r\n$4\r\nXADD\r\n$1\r\ns\r\n$1\r\n*\r\n$1\r\nv\r\n$100000000\r\n")
    assert b"too large" in wire.read()
    page = Wire(port_of(node))
    page.socket.sendall(b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\n" + encode("XADD", "s", "*", "v", 1))
    equal((page.read(), streams.exists("s")), (b"", 0))


@pytest.mark.parametrize("large", [{"v": "x" * 3 * MIB}, {"v": "x" * MIB}, dict.fromkeys(range(200_000), "")])
def test_a_pipeline_goes_on_after_a_request_that_is_too_large(large):
    """With its default retries, redis-py would repeat the pipeline if the connection were closed."""
    with redis.Redis("127.0.0.1", port_of(lone_node())) as streams:
        pipeline = streams.pipeline(transaction=False).xadd("s", {"v": 1}).xadd("s", large).xadd("s", {"v": 2})
        first, error, last = pipeline.execute(raise_on_error=False)
        assert "too large" in str(error)
        equal([id for id, _ in streams.xrange("s")], [first, last])


def test_a_nearly_full_disk_takes_no_more_entries():
    node = lone_node()
    client(node).xadd("s", {"v": 1})
    node.restart(REDIS, "--min-free-disk", "1000TiB")
    node.announced("free disk space")
    with pytest.raises(redis.OutOfMemoryError, match="free disk space"):
        client(node).xadd("s", {"v": 2})
    equal(client(node).xtrim("s", 0), 1)


def test_readers_that_stall_hold_bounded_memory():
    node = lone_node()
    streams = client(node)
    streams.xadd("s", {"v": "x" * (MIB - 1)})
    stalled = [Wire(port_of(node)) for _ in range(24)]
    for wire in stalled:
        wire.send(*[["XRANGE", "s", "-", "+"]] * 100)

    def clients():
        return streams.info("clients")["connected_clients"]

    wait_for("the slowest to be closed", lambda: clients() < 15)
    equal(len(streams.xrange("s")), 1)
    peak = next(line for line in Path(f"/proc/{node.process.pid}/status").read_text().splitlines() if "VmHWM" in line)
    assert int(peak.split()[1]) < 1000 << 10, peak


def test_a_scan_gives_every_key_once():
    streams = client(lone_node())
    transaction, keys = streams.pipeline(), [f"jobs:{n}" for n in range(1_200)]
    for key in [*keys, "other"]:
        transaction.xadd(key, {"v": 1})
    transaction.execute()
    equal(sorted(streams.scan_iter("jobs:*", 100, "stream")), sorted(keys))
    equal((streams.delete(*keys), list(streams.scan_iter())), (len(keys), ["other"]))


def test_a_secure_port_has_tls_and_roles():
    cluster = Cluster(2, REDIS, tls=True, bootstrap=["--groups", 1, "--voters", 1])
    first, second = cluster.nodes
    tls = {"ssl": True, "ssl_ca_certs": str(first.data / "tls/ca.pem"), "ssl_check_hostname": True}

    def token(role):
        return cluster("cluster", "token", "create", "--role", role).stdout.strip()

    producer, consumer = client(first, password=token("produce"), **tls), client(second, password=token("consume"), protocol=3, **tls)
    id = producer.xadd("s", {"v": "secret"})
    consumer.xgroup_create("s", "g", 0)
    assert "secret" in str(consumer.xreadgroup("g", "c", {"s": ">"})) and consumer.xack("s", "g", id) == 1
    for refused in lambda: producer.xrange("s"), lambda: consumer.xadd("s", {"v": 1}), lambda: consumer.delete("s"):
        with pytest.raises(redis.exceptions.NoPermissionError):
            refused()
    for password in None, "wrong":
        with pytest.raises(redis.AuthenticationError):
            client(first, password=password, **tls).xlen("s")
    with pytest.raises(redis.RedisError):
        client(first).ping()

    def is_refused():
        try:
            return not producer.xlen("s")
        except redis.AuthenticationError:
            return True

    cluster("cluster", "token", "revoke", producer.get_connection_kwargs()["password"])
    wait_for("the revocation", is_refused)
    assert not (second.data / "tls/ca-key.pem").exists()

    def trusts_the_new_ca(node):
        try:
            return client(node, password=reader, **tls).xlen("s")
        except redis.ConnectionError:
            return False

    cluster("cluster", "rotate-ca")
    reader = token("read")
    wait_for("new certificates", lambda: all(map(trusts_the_new_ca, cluster.nodes)))


def test_the_port_is_closed_unless_asked_for_and_safe():
    assert "streams at" not in Node().stderr
    start = ["node", "--insecure", "--listen=127.0.0.1:0", "--data-dir", temporary_directory()]
    contains(dolomedes(*start, "--redis-listen=6379").finish(2).stderr, "HOST:PORT")
    contains(dolomedes(*start, "--redis-listen=0.0.0.0:0").finish(2).stderr, "loopback")


def test_streams_are_in_snapshots_and_metrics():
    cluster, place = Cluster(1, REDIS, HTTP), temporary_directory()
    node = cluster.nodes[0]
    streams = client(node)
    ids = [streams.xadd("orders", {"n": n}) for n in range(5)]
    streams.xgroup_create("orders", "g", 0)
    streams.xreadgroup("g", "c", {"orders": ">"}, 2)
    gauges = ["crawler_stream_length", "crawler_stream_lag", "crawler_stream_pending"]
    wait_for("the gauges", lambda: list(map(node.metric, gauges)) == [[5], [3], [2]])

    cluster("snapshot", "save", "--into", place / "snapshots")
    dolomedes("snapshot", "restore", "latest", "--from", place / "snapshots", "--data-dir", place / "data", "--insecure").finish()
    restored = client(Node(REDIS, data=place / "data"))
    equal((restored.xrange("orders"), restored.xinfo_groups("orders")), (streams.xrange("orders"), streams.xinfo_groups("orders")))
    equal([id for id, _ in restored.xreadgroup("g", "c", {"orders": 0})[0][1]], ids[:2])
