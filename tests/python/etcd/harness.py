"""Nodes with an etcd port, a real etcd, and a client made of the stubs that aetcd has generated from etcd's own proto files."""

import queue

import grpc
from aetcd.rpc import rpc_pb2 as pb
from aetcd.rpc import rpc_pb2_grpc as stubs

from kit import TIMEOUT, Child, Cluster, Node, cleanup, free_port, temporary_directory

ETCD = "--etcd-listen=127.0.0.1:0"


def port_of(node):
    return int(node.announced(r"etcd at https?://127\.0\.0\.1:(\d+)")[1])


def lone_cluster(**options):
    return Cluster(1, ETCD, bootstrap=["--groups", 1], **options)


def lone_port():
    return port_of(Node(ETCD, "--groups", 1))


def leader_of(cluster):
    leader = cluster.nodes[0].wait_for("a leader", lambda: cluster.json("cluster", "status")["groups"][0]["leader"])
    return next(node for node in cluster.nodes if node.id == leader)


def real_etcd():
    """Returns its port."""
    port, peer = free_port(), f"http://127.0.0.1:{free_port()}"
    urls = [f"--{kind}-client-urls=http://127.0.0.1:{port}" for kind in ("listen", "advertise")]
    peers = [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
    server = Child("etcd", "--data-dir", temporary_directory() / "etcd", *urls, *peers)
    server.wait_for("etcd", lambda: "serving insecure client requests" in server.stderr)
    return port


def etcdctl(port, *arguments, scheme="http"):
    return Child("etcdctl", f"--endpoints={scheme}://127.0.0.1:{port}", f"--command-timeout={TIMEOUT}s", f"--dial-timeout={TIMEOUT}s", *arguments)


class Client:
    def __init__(self, port, ca=None, token=None):
        address, options = f"127.0.0.1:{port}", [("grpc.max_receive_message_length", -1)]
        self.channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(ca), options) if ca else grpc.insecure_channel(address, options)
        cleanup.callback(self.channel.close)
        self.metadata = [("token", token)] if token else []
        self.stubs = [stub(self.channel) for stub in (stubs.KVStub, stubs.LeaseStub, stubs.ClusterStub, stubs.MaintenanceStub, stubs.AuthStub)]

    def __call__(self, method, request):
        """An error is returned as its code and text."""
        stub = next(stub for stub in self.stubs if hasattr(stub, method))
        try:
            reply = getattr(stub, method)(request, timeout=TIMEOUT, metadata=self.metadata)
            return next(reply) if method == "LeaseKeepAlive" else reply
        except grpc.RpcError as error:
            return error.code().name, error.details()

    def put(self, key, value=b"", **options):
        """Returns the revision."""
        reply = self("Put", pb.PutRequest(key=key, value=value, **options))
        assert not isinstance(reply, tuple), reply
        return reply.header.revision

    def get(self, key, **options):
        return self("Range", pb.RangeRequest(key=key, **options))


class Watches:
    """One stream."""

    def __init__(self, client):
        self.requests = queue.SimpleQueue()
        cleanup.callback(self.requests.put, None)
        self.replies = stubs.WatchStub(client.channel).Watch(iter(self.requests.get, None), timeout=3 * TIMEOUT, metadata=client.metadata)

    def send(self, **request):
        self.requests.put(pb.WatchRequest(**request))

    def create(self, key, **options):
        self.send(create_request=pb.WatchCreateRequest(key=key, **options))
        assert self.read().created
        return self

    def read(self):
        try:
            return next(self.replies)
        except grpc.RpcError as error:
            return error.code().name, error.details()

    def events(self, count):
        found = []
        while len(found) < count:
            reply = self.read()
            assert not isinstance(reply, tuple) and not reply.canceled, reply
            found += reply.events
        return found
