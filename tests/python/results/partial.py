"""Commands that get only a part of their answer."""

import json
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from kit import Cluster, dolomedes, wait_for


def ask(node, *command, code=0):
    server = grpc.server(ThreadPoolExecutor(4), [node])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        return dolomedes(*command, "--insecure", "--to", f"127.0.0.1:{port}").finish(code)
    finally:
        server.stop(None)


class FailingNode(grpc.GenericRpcHandler):
    """Answers Status with an empty message, and fails the other calls."""

    def __init__(self, code):
        self.code = code

    def service(self, details):
        def answer(_request, context):
            if not details.method.endswith("/Status"):
                context.abort(self.code, "out of order")
            return b""

        return grpc.unary_unary_rpc_method_handler(answer)


@pytest.mark.parametrize("code", [grpc.StatusCode.FAILED_PRECONDITION, grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.PERMISSION_DENIED])
def test_missing_details_are_a_warning(code):
    stderr = ask(FailingNode(code), "cluster", "status").stderr
    for subject in ["which nodes are up", "the placement"]:
        assert f"warning: cannot check {subject}: " in stderr


class IdleNode(grpc.GenericRpcHandler):
    """Has a running job and does not work on it. It knows only DescribeJob."""

    def service(self, details):
        # The state of a Job and the nodes of a JobView are field 2, and the ID of a node is field 1.
        view = b"\x0a\x02\x10\x01\x12\x13\x08\x07\x12\x00\x22\x07waiting\x2a\x04full"
        return grpc.unary_unary_rpc_method_handler(lambda *_: view) if details.method.endswith("/DescribeJob") else None


def test_the_reason_for_an_idle_node_needs_no_further_call():
    assert "node 7: waiting: full" in ask(IdleNode(), "job", "show", "shop").stdout


class NodeBeforeAnOutage(grpc.GenericRpcHandler):
    """Fails the calls that need a quorum, and then is healthy for `lag` more reads."""

    def __init__(self, lag):
        self.lag = lag
        self.has_failed = False

    def service(self, details):
        def answer(_request, context):
            method = details.method.rsplit("/", 1)[1]
            if method == "Status":
                return b""
            if method != "Health":
                self.has_failed = True
                context.abort(grpc.StatusCode.FAILED_PRECONDITION, "no leader")
            if self.has_failed:
                self.lag -= 1
            # HealthReply: `ready` is field 1, `summary` field 2 and `groups` field 6, with `available` as its field 4.
            return b"\x12\x09no quorum\x32\x00" if self.lag < 0 else b"\x08\x01\x12\x07healthy\x32\x02\x20\x01"

        return grpc.unary_unary_rpc_method_handler(answer)


@pytest.mark.parametrize("lag", [0, 3])
@pytest.mark.parametrize(("command", "key", "code"), [("health", "summary", 1), ("status", "health", 0)])
def test_an_outage_that_delays_a_command_is_in_its_answer(command, key, code, lag):
    done = ask(NodeBeforeAnOutage(lag), "cluster", command, "--json", code=code)
    assert json.loads(done.stdout)[key] == "no quorum"


def test_a_failed_call_is_no_outage_if_later_probes_succeed():
    done = ask(NodeBeforeAnOutage(lag=1000), "cluster", "health")
    assert done.stdout == "healthy\n"
    assert "warning: cannot check the placement" in done.stderr


@pytest.mark.parametrize("leader_survives", [True, False])
def test_health_fails_right_after_a_quorum_is_lost(leader_survives):
    cluster = Cluster(3)
    wait_for("three healthy nodes", lambda: "healthy: 3 of 3" in cluster("cluster", "health", code=None).stdout)
    leader = cluster.json("cluster", "status")["groups"][0]["leader"]
    survivor = next(node for node in cluster.nodes if (node.id == leader) == leader_survives)
    for node in cluster.nodes:
        if node is not survivor:
            node.kill()
    assert cluster("cluster", "health", code=1).stdout.startswith(("no quorum", "no leader"))


def test_a_new_leader_reports_all_groups_and_roles():
    cluster = Cluster(3)
    before = cluster.json("cluster", "status")
    status = before
    for _ in range(4):
        leader = next(node for node in cluster.nodes if node.id == status["groups"][0]["leader"])
        leader.kill()
        status = cluster.json("cluster", "status")
        assert len(status["groups"]) == len(before["groups"])
        assert [node["role"] for node in status["nodes"]] == ["voter"] * 3
        leader.restart()
        cluster("cluster", "placement", "--wait")
        status = cluster.json("cluster", "status")
