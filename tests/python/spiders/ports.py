"""The cookbook's Scrapy spiders, ported to callbacks, give the same items.

With DOLOMEDES_WHEEL set to a wheel, they run from a new virtual environment that has only that, and all of them are killed.
"""

import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from api.harness import three_nodes
from kit import Process, cleanup, descendants, output_of, temporary_directory, wait_for

COOKBOOK = Path(__file__).parents[1] / "cookbook"
NAMES = ["catalog", "shopify", "stores", "graphql", "news", "members", "gallery"]
WHEEL = os.environ.get("DOLOMEDES_WHEEL")
PASSWORD = {"SHOP_PASSWORD": "correct horse&battery"}


class Sites:
    def __init__(self):
        command = [sys.executable, COOKBOOK / "sites.py", "--log"]
        server = cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        cleanup.callback(server.stdin.close)
        cleanup.callback(server.kill)
        self.url = "http://127.0.0.1:" + server.stdout.readline().split()[1]
        self.requests = 0
        threading.Thread(target=self.count, args=[server.stdout], daemon=True).start()

    def count(self, log):
        with suppress(ValueError):
            for line in log:
                self.requests += "robots.txt" not in line

    def scrapy(self, name):
        out = temporary_directory() / "items.jsonl"
        subprocess.run([sys.executable, COOKBOOK / "spiders.py", name, self.url, out], env=os.environ | PASSWORD, check=True)
        items = comparable(out.read_text())
        assert len(items) > 30
        return items


def comparable(lines, out=None):
    """The Scrapy spider gives the digest of a file where we give its path."""

    def convert(value):
        if isinstance(value, list):
            return [convert(member) for member in value]
        if out and isinstance(value, str) and value.startswith("files/"):
            return hashlib.sha256((out / value).read_bytes()).hexdigest()
        return value

    return sorted(json.dumps({key: convert(value) for key, value in json.loads(line).items()}) for line in lines.splitlines())


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """An interpreter with the package, and its environment."""
    environment = os.environ | PASSWORD
    if not WHEEL:
        return sys.executable, environment | {"PYTHONPATH": str(Path(__file__).parents[3] / "node/python")}
    venv = tmp_path_factory.mktemp("venv")
    subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    subprocess.run([venv / "bin/pip", "install", "--quiet", WHEEL], check=True)
    del environment["DOLOMEDES_BIN"]
    return str(venv / "bin/python"), environment


@pytest.mark.parametrize("name", NAMES)
def test_a_port_gives_the_items_of_scrapy_through_kills(name, python):
    sites, directory = Sites(), temporary_directory()
    expected = sites.scrapy(name)
    shutil.copy(COOKBOOK / "ported.py", directory)
    kills = 20 if WHEEL or name == "catalog" else 0
    step = max(1, sites.requests // (kills + 5))

    def start(*flags):
        with open(directory / "printed", "w") as printed, open(directory / "log", "w") as log:
            script = subprocess.Popen([python[0], "ported.py", name, sites.url, *flags], cwd=directory, env=python[1], stdout=printed, stderr=log)
        cleanup.callback(script.kill)
        return script

    script = start()
    for kill in range(kills):
        wanted = sites.requests + step
        wait_for("more requests", lambda: sites.requests >= wanted or script.poll() is not None)
        if script.poll() is not None:
            # A short crawl is killed in a new beginning.
            assert script.returncode == 0, (directory / "log").read_text()
            assert comparable((directory / "printed").read_text(), directory / "dolomedes-out") == expected
            for state in ["dolomedes-data", "dolomedes-out"]:
                shutil.rmtree(directory / state)
            before = sites.requests
            script = start()
            # A handler that dies before its first message is an error of the start.
            wait_for("the first request", lambda: sites.requests > before)
        processes = descendants(script.pid)
        pids = [script.pid, *(process.pid for process in processes)]
        # The script, the crawler, or a worker.
        victim = pids[min([0, 1, 99][kill % 3], len(pids) - 1)]
        with suppress(ProcessLookupError):
            os.kill(victim, signal.SIGKILL)
        if victim in pids[:2]:
            script.wait()
            wait_for("the end of all processes", lambda: not any(map(Process.is_alive, processes)))
            script = start()
    code = script.wait()
    log = (directory / "log").read_text()
    assert code == 0 and (kills or "warning" not in log), log
    assert comparable((directory / "printed").read_text(), directory / "dolomedes-out") == expected
    assert start("--refresh").wait() == 0, (directory / "log").read_text()
    assert comparable((directory / "printed").read_text(), directory / "dolomedes-out") == expected


def test_the_ports_run_on_three_nodes_through_a_kill(python, monkeypatch):
    sites, directory = Sites(), temporary_directory()
    names = NAMES if WHEEL else ["catalog", "stores"]
    expected = {name: sites.scrapy(name) for name in names}
    shutil.copy(COOKBOOK / "ported.py", directory)
    for variable in ["PYTHONPATH", "SHOP_PASSWORD"]:
        monkeypatch.setenv(variable, python[1].get(variable, ""))
    nodes = three_nodes("--handler", f"shop={python[0]} -m dolomedes {directory}/ported.py", "--handler-workers", "1")
    client = f"""
import json, os, sys, dolomedes, ported
ported.LOGIN["login"]["password"] = os.environ[ported.LOGIN["login"].pop("password-env")]
cluster = dolomedes.Cluster(*{[node.url for node in nodes]})
job = cluster.submit(sys.argv[1], **ported.spider(sys.argv[1], {sites.url!r}), handler="shop")
for item in job:
    print(json.dumps(item.data))
job.wait(strict=True)
"""
    for name in names:
        before = sites.requests
        with open(directory / "printed", "w") as printed:
            script = cleanup.enter_context(subprocess.Popen([python[0], "-c", client, name], cwd=directory, env=python[1], stdout=printed))
        cleanup.callback(script.kill)
        if name == "catalog":
            wait_for("some requests", lambda: sites.requests > before + 20 or script.poll() is not None)
            nodes[0].kill()
            nodes[0].start()
        assert script.wait() == 0
        out = directory / name
        if name == "gallery":
            output_of("job", "export", name, "--out", out, *nodes[1].target())
        assert comparable((directory / "printed").read_text(), out) == expected[name]
