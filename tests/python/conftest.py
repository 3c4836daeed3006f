"""Gives the tests their binary, ends the sites and processes of each one, and fails one that leaves a node running."""

import os
import signal
import uuid

import pytest

from api import harness as api
from kit import cleanup, process_tree, wait_for

# Every program inherits this variable, so a node is found also after its parent has exited.
OWNER_VARIABLE, OWNER = "TEST_PROCESS_OWNER", uuid.uuid4().hex
# For a node that is already stopping.
EXIT_SECONDS = 10


def pytest_addoption(parser):
    parser.addoption("--site", metavar="URL", help="compare the API with `crawl` on this loopback site instead")
    parser.addoption("--cases", choices=["first", "others"], help="run only the first case of each test, or only the others")


def pytest_configure(config):
    if not os.access(os.environ.get("DOLOMEDES_BIN", ""), os.X_OK):
        raise pytest.UsageError("DOLOMEDES_BIN is not a program; use `tests/run --python`")
    os.environ[OWNER_VARIABLE] = OWNER
    # Most tests judge records and verdicts. Those of the exit code set it to 0.
    os.environ["DOLOMEDES_ALLOW_INCOMPLETE"] = "1"
    api.settings.site = config.getoption("site")
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or name.startswith(("FIRECRAWL_", "DOLOMEDES_TOKEN")):
            del os.environ[name]


def pytest_collection_modifyitems(config, items):
    has_site = bool(config.getoption("site"))
    items[:] = [item for item in items if item.name.startswith("test_site_") == has_site]
    if cases := config.getoption("cases"):
        first = {}
        for item in items:
            first.setdefault(item.nodeid.partition("[")[0], item)
        items[:] = [item for item in items if (first[item.nodeid.partition("[")[0]] is item) == (cases == "first")]
    if has_site:
        for item in items:
            # They have a deadline of their own, which suits a large site.
            item.add_marker(pytest.mark.timeout(0))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Appends the test's CPU time to $TEST_CPU_LOG, as tests/record-cpu does for a Rust test."""
    before = os.times()
    result = yield
    user, system, children_user, children_system, elapsed = (new - old for new, old in zip(os.times(), before))
    if log := os.environ.get("TEST_CPU_LOG"):
        with open(log, "a") as file:
            file.write(f"{user + children_user:.2f} {system + children_system:.2f} {elapsed:.2f} python {item.nodeid}\n")
    return result


def running_nodes():
    nodes = []
    for process in process_tree.all_processes():
        subcommand = process_tree.read(process.pid, "cmdline").split("\0")[1:2]
        if subcommand in (["node"], ["serve"], ["mcp"]) and OWNER in process_tree.read(process.pid, "environ"):
            nodes.append(process)
    return nodes


@pytest.fixture(autouse=True)
def no_node_is_left():
    yield
    try:
        wait_for("the nodes to end", lambda: not running_nodes(), EXIT_SECONDS)
    except AssertionError:
        left = running_nodes()
        for node in left:
            node.signal(signal.SIGKILL)
        pytest.fail(f"the test left nodes running; start them with kit.Node: {', '.join(map(str, left))}", pytrace=False)


@pytest.fixture(autouse=True)
def release_resources(no_node_is_left):
    with cleanup:
        yield
