"""Commands that get only a part of their answer."""

import json
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from render.harness import dolomedes

# What an older release answers to an admin token, and to any other.
OLD_NODE = [grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.PERMISSION_DENIED]


def ask(node, *command, code=0):
    server = grpc.server(ThreadPoolExecutor(4), [node])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        return dolomedes(*command, "--insecure", "--to", f"127.0.0.1:{port}").finish(code)
    finally:
        server.stop(None)


class FailingNode(grpc.GenericRpcHandler):
    """Answers the main calls with empty messages, and fails the others."""

    def __init__(self, code):
        self.code = code

    def service(self, details):
        def answer(_request, context):
            if details.method.rsplit("/", 1)[1] not in ("Status", "ShowJob"):
                context.abort(self.code, "out of order")
            return b""

        return grpc.unary_unary_rpc_method_handler(answer)


@pytest.mark.parametrize("code", [grpc.StatusCode.FAILED_PRECONDITION, grpc.StatusCode.UNAVAILABLE, *OLD_NODE])
@pytest.mark.parametrize(
    ("command", "subjects"),
    [
        (["cluster", "status"], ["which nodes are up", "the placement"]),
        (["job", "show", "shop"], ["whether the result is complete", "the times of jobs", "the sinks and snapshots"]),
    ],
)
def test_missing_details_are_a_warning_unless_the_node_is_old(code, command, subjects):
    stderr = ask(FailingNode(code), *command).stderr
    warned = [subject for subject in subjects if f"warning: cannot check {subject}: " in stderr]
    assert warned == ([] if code in OLD_NODE else subjects), stderr


class NodeBeforeAnOutage(grpc.GenericRpcHandler):
    """Is healthy until a call that needs a quorum fails."""

    def __init__(self):
        self.has_noticed = False

    def service(self, details):
        def answer(_request, context):
            method = details.method.rsplit("/", 1)[1]
            if method == "Status":
                return b""
            if method != "Health":
                self.has_noticed = True
                context.abort(grpc.StatusCode.FAILED_PRECONDITION, "no leader")
            # HealthReply: `ready` is field 1, `summary` field 2 and `groups` field 6.
            return b"\x12\x09no quorum\x32\x00" if self.has_noticed else b"\x08\x01\x12\x07healthy\x32\x00"

        return grpc.unary_unary_rpc_method_handler(answer)


@pytest.mark.parametrize(("command", "key", "code"), [("health", "summary", 1), ("status", "health", 0)])
def test_an_outage_that_delays_a_command_is_in_its_answer(command, key, code):
    done = ask(NodeBeforeAnOutage(), "cluster", command, "--json", code=code)
    assert json.loads(done.stdout)[key] == "no quorum"
