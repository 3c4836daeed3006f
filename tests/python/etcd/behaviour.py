"""What etcd cannot show: tokens, failures, our limits and the shared registry."""

import json

from aetcd.rpc import rpc_pb2 as pb

from clients.relay import Network
from etcd.harness import ETCD, Client, Watches, etcdctl, leader_of, lone_cluster, lone_port, port_of
from kit import TIMEOUT, Cluster, Node, contains, dolomedes, equal, temporary_directory, wait_for


def lock(client, name, lease):
    """Calls the Lock service, for which aetcd has no stub. A `PutRequest` reads its reply's second field."""
    call = client.channel.unary_unary("/v3lockpb.Lock/Lock", response_deserializer=pb.PutRequest.FromString)
    return call.future(bytes([0x0A, len(name), *name, 0x10, lease]), timeout=TIMEOUT)


def test_the_port_is_closed_unless_asked_for_and_safe():
    assert "etcd at" not in Node().stderr
    start = ["node", "--insecure", "--listen=127.0.0.1:0", "--data-dir", temporary_directory()]
    contains(dolomedes(*start, "--etcd-listen=http://127.0.0.1:2379").finish(2).stderr, "HOST:PORT")
    contains(dolomedes(*start, "--etcd-listen=0.0.0.0:0").finish(2).stderr, "loopback")
    contains(" ".join(Client(lone_port())("Defragment", pb.DefragmentRequest())), "UNIMPLEMENTED", "Maintenance/Defragment")


def test_a_secure_port_has_tls_and_roles():
    cluster = Cluster(2, ETCD, tls=True, bootstrap=["--groups", 1, "--voters", 1])
    port, ca = port_of(cluster.nodes[1]), cluster.nodes[0].data / "tls/ca.pem"
    tokens = {role: cluster("cluster", "token", "create", "--role", role).stdout.strip() for role in ("coordinate", "read", "produce")}
    writer, reader, producer = (Client(port, ca.read_bytes(), token) for token in tokens.values())

    def put(password):
        return etcdctl(port, f"--cacert={ca}", "--user=any", f"--password={password}", "put", "k", "v", scheme="https")

    equal(put(tokens["coordinate"]).finish().stdout, "OK\n")
    contains(put("wrong").finish(2).stderr, "authentication failed")
    status = etcdctl(port, f"--cacert={ca}", f"--user=any:{tokens['read']}", "endpoint", "status", scheme="https").finish().stdout
    contains(status, f"{port}, {cluster.nodes[1].id:x}, 3.5.13, ")
    denied = ("PERMISSION_DENIED", "etcdserver: permission denied")
    equal((reader.get(b"k").count, producer.get(b"k"), Watches(producer).read()), (1, denied, denied))
    hidden = pb.TxnRequest(failure=[pb.RequestOp(request_txn=pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k"))]))])
    equal([reader("Txn", hidden), reader("LeaseGrant", pb.LeaseGrantRequest(TTL=5))], [denied] * 2)
    equal(Client(port, ca.read_bytes())("MemberList", pb.MemberListRequest()), ("INVALID_ARGUMENT", "etcdserver: user name is empty"))

    watch = Watches(reader).create(b"k")
    writer.put(b"k", b"seen")
    equal(watch.events(1)[0].kv.value, b"seen")
    cluster("cluster", "token", "revoke", tokens["read"])
    equal(watch.read(), ("UNAUTHENTICATED", "etcdserver: invalid auth token"))


def test_a_watch_outlasts_the_leader_and_ends_on_an_isolated_node():
    network = Network()
    cluster = Cluster(3, ETCD, bootstrap=["--groups", 1], node_type=network.node)
    cluster.wait_until_all_vote()
    leader = leader_of(cluster)
    other = Client(port_of(next(node for node in cluster.nodes if node is not leader)))
    lost, kept = Watches(Client(port_of(leader))).create(b"k"), Watches(other).create(b"k")
    other.put(b"k", b"1")
    equal([stream.events(1)[0].kv.value for stream in (lost, kept)], [b"1"] * 2)

    network.isolated = leader
    wait_for("a new leader", lambda: not isinstance(other.get(b"k"), tuple))
    other.put(b"k", b"2")
    equal(kept.events(1)[0].kv.value, b"2")
    equal((lost.read()[0], Client(port_of(leader)).get(b"k")[0]), ("UNAVAILABLE", "UNAVAILABLE"))


def test_a_large_deletion_is_one_revision_for_every_kind_of_watch():
    cluster = lone_cluster()
    client, keys = Client(port_of(cluster.nodes[0])), [b"k%04d" % n + b"." * 4000 for n in range(1200)]
    for start in range(0, len(keys), 100):
        client("Txn", pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=key)) for key in keys[start : start + 100]]))
    revision = client("DeleteRange", pb.DeleteRangeRequest(key=b"k", range_end=b"l")).header.revision

    stream = Watches(client).create(b"k", range_end=b"l", start_revision=revision, fragment=True)
    parts = [stream.read()]
    while parts[-1].fragment:
        parts.append(stream.read())
    equal((len(parts), [event.kv.key for part in parts for event in part.events]), (4, keys))

    native = cluster.start("registry", "watch", "k", "--from", revision)
    native.wait_for("every deletion", lambda: native.stdout.count("\n") == len(keys))
    equal({json.loads(line)["revision"] for line in native.stdout.splitlines()}, {revision})
    contains(client("Put", pb.PutRequest(key=b"k" * 4097))[1], "at most 4096 bytes")


def test_progress_follows_the_changes_that_it_covers():
    cluster = lone_cluster()
    client = Client(port_of(cluster.nodes[0]))
    first = client.put(b"k")
    for _ in range(199):
        client.put(b"k")
    cluster("checkpoint", "set", "other", "1")

    stream = Watches(client)
    stream.send(create_request=pb.WatchCreateRequest(key=b"k", start_revision=first, progress_notify=True))
    stream.send(progress_request=pb.WatchProgressRequest())
    equal([event.kv.version for event in stream.events(200)], [*range(1, 201)])
    equal({(reply.watch_id, reply.header.revision) for reply in (stream.read(), stream.read())}, {(-1, first + 200), (0, first + 200)})


def test_the_lock_service_serves_in_order_and_forgets_who_has_left():
    client, calls = Client(lone_port()), {}
    for lease in range(1, 5):
        client("LeaseGrant", pb.LeaseGrantRequest(ID=lease + 100, TTL=600))
        calls[lease] = lock(client, b"job", lease + 100)
        wait_for("a place in the line", lambda lease=lease: client.get(b"job/", range_end=b"job0").count == lease)

    calls[2].cancel()
    client("LeaseRevoke", pb.LeaseRevokeRequest(ID=103))
    contains(calls[3].exception().details(), "lease not found")
    wait_for("two to leave", lambda: client.get(b"job/", range_end=b"job0").count == 2)
    assert not calls[4].done()
    client("DeleteRange", pb.DeleteRangeRequest(key=calls[1].result().value))
    equal(calls[4].result().value, b"job/68")


def test_a_long_line_over_three_nodes_is_served_in_order():
    cluster = Cluster(3, ETCD, bootstrap=["--groups", 1])
    clients, calls = [Client(port_of(node)) for node in cluster.nodes], {}
    client = clients[0]

    def line():
        return [kv.lease for kv in client.get(b"job/", range_end=b"job0", sort_target=pb.RangeRequest.CREATE, sort_order=pb.RangeRequest.ASCEND).kvs]

    for lease in range(1, 17):
        client("LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600))
        calls[lease] = lock(clients[lease % 3], b"job", lease)
        wait_for("a place in the line", lambda lease=lease: len(line()) == lease)
    repeated = lock(clients[0], b"job", 14)
    wait_for("the repeated call", lambda: client.get(b"job/e").kvs[0].version == 2)
    calls.pop(12).cancel()
    client("DeleteRange", pb.DeleteRangeRequest(key=b"job/d"))
    contains(calls.pop(13).exception().details(), "lease not found")
    wait_for("two to leave", lambda: line() == list(calls))

    # The first three come back, and are served last.
    returning = [1, 2, 3]
    while calls:
        lease = next(iter(calls))
        key = calls.pop(lease).result().value
        equal((line()[0], [other for other, call in calls.items() if call.done()]), (lease, []))
        if lease == 14:
            equal(repeated.result().value, key)
        client("DeleteRange", pb.DeleteRangeRequest(key=key))
        if lease in returning:
            returning.remove(lease)
            calls[lease] = lock(clients[lease % 3], b"job", lease)
            wait_for("its return", lambda: line() == list(calls))


def test_a_repeated_lock_call_that_is_cancelled_leaves_the_line():
    client = Client(lone_port())
    for lease in 1, 2:
        client("LeaseGrant", pb.LeaseGrantRequest(ID=lease, TTL=600))
    lock(client, b"job", 1).result()
    # What a call leaves whose node has failed.
    client.put(b"job/2", lease=2)

    repeated = lock(client, b"job", 2)
    wait_for("the call to wait", lambda: client.get(b"job/2").kvs[0].version == 2)
    repeated.cancel()
    wait_for("it to leave", lambda: client.get(b"job/2").count == 0, 20)


def test_a_worker_serves_the_port_and_a_restore_keeps_the_keys_without_a_lease():
    cluster, directory = lone_cluster(), temporary_directory()
    client = Client(port_of(Node(ETCD, "--worker", "--join", cluster.addresses())))
    client.put(b"brief", lease=client("LeaseGrant", pb.LeaseGrantRequest(TTL=600)).ID)
    before = client.put(b"kept")
    assert client("Status", pb.StatusRequest()).header.revision >= before

    cluster("snapshot", "save", "--into", directory / "backups")
    dolomedes("snapshot", "restore", "latest", "--from", directory / "backups", "--data-dir", directory / "restored", "--insecure").finish()
    client = Client(port_of(Node(ETCD, data=directory / "restored")))
    found = client.get(b"a", range_end=b"z")
    watch = Watches(client).create(b"kept", start_revision=found.header.revision)
    client.put(b"kept")
    equal(([kv.key for kv in found.kvs], watch.events(1)[0].kv.version), ([b"kept"], 2))
    assert Watches(client).create(b"kept", start_revision=before).read().canceled


def test_keys_leases_and_history_survive_a_crash():
    node = Node(ETCD, "--groups", 1)
    client = Client(port_of(node))
    lease = client("LeaseGrant", pb.LeaseGrantRequest(TTL=600)).ID
    first, _ = client.put(b"k", b"1"), client.put(b"k", b"2", lease=lease)
    node.restart(ETCD)

    client = Client(port_of(node))
    equal([(kv.value, kv.version, kv.lease) for at in (first, 0) for kv in client.get(b"k", revision=at).kvs], [(b"1", 1, 0), (b"2", 2, lease)])
