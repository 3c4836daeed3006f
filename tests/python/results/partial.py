"""Commands that get only a part of their answer."""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from render.harness import dolomedes

# What an older release answers to an admin token, and to any other.
OLD_NODE = [grpc.StatusCode.UNIMPLEMENTED, grpc.StatusCode.PERMISSION_DENIED]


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
    server = grpc.server(ThreadPoolExecutor(4), [FailingNode(code)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        stderr = dolomedes(*command, "--insecure", "--to", f"127.0.0.1:{port}").finish().stderr
    finally:
        server.stop(None)
    warned = [subject for subject in subjects if f"warning: cannot check {subject}: " in stderr]
    assert warned == ([] if code in OLD_NODE else subjects), stderr
