"""No node outlives its test, however that test ends."""

import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kit import Child, Node, contains, dolomedes, process_tree, temporary_directory, wait_for, write_file

INNER_TEST = """
import os, signal, subprocess, conftest, kit

def test_inner():
    data = {data!r}
    {body}
"""
# Each body starts a node in `data`. The other values are pytest's exit code and a part of its output.
ENDINGS = {
    "failure": ("kit.Node(data=data); assert False", 1, "1 failed in"),
    "second node fails": ("kit.Cluster(2, f'--http-listen=127.0.0.1:{kit.free_port()}', data=data)", 1, "1 failed in"),
    "kill": ("kit.Node(data=data); os.kill(os.getpid(), signal.SIGKILL)", -signal.SIGKILL, ""),
    # pytest-timeout's thread exits like this.
    "timeout with a frozen node": ("kit.Node(data=data).process.send_signal(signal.SIGSTOP); os._exit(7)", 7, ""),
    "leak": (
        "conftest.EXIT_SECONDS = 0; "
        "subprocess.Popen([kit.binary(), 'node', '--listen=127.0.0.1:0', '--data-dir', data]); "
        "kit.wait_for('the node', lambda: os.listdir(data))",
        1,
        "the test left nodes running",
    ),
}


@pytest.mark.parametrize("name", ENDINGS)
def test_a_node_ends_with_its_test(name):
    body, code, message = ENDINGS[name]
    data = str(temporary_directory())
    file = write_file("test_inner.py", INNER_TEST.format(data=data, body=body))
    environment = {"PYTHONPATH": str(Path(__file__).parent), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    inner = Child(sys.executable, "-m", "pytest", "-p", "conftest", environment=environment, cwd=file.parent)
    contains(inner.finish(code).stdout, message)
    assert os.listdir(data), "the node never started"
    wait_for("the node to end", lambda: not any(data in it.command for it in process_tree.all_processes()))


def test_a_node_outlives_the_thread_that_started_it():
    with ThreadPoolExecutor(1) as pool:
        node = pool.submit(Node).result()
    dolomedes("cluster", "status", *node.target()).finish()
