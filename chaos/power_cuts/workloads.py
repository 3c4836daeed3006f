"""The runs that are recorded, and what must hold after a cut in each. Their results go below `root/out`."""

import csv
import gzip
import json
import re
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from recorder import TIMEOUT, Recorder, wait_until

PAGES = 40
RULES = "rules: [{name: page, key: [number], fields: {number: {css: 'h1::text'}}}]"
CRAWL_OPTIONS = ["--allow-net", "127.0.0.1/32", "--delay", "0", "--per-host", "4", "--warc", "--sink", "csv"]


class Broken(Exception):
    """A promise was not kept."""


class Page(BaseHTTPRequestHandler):
    """Page N links to the next four."""

    highest = 0

    def do_GET(self) -> None:
        body = ""
        if self.path[1:].isdigit():
            number = int(self.path[1:])
            Page.highest = max(Page.highest, number)
            body = f"<h1>{number}</h1>" + "".join(f"<a href='/{to}'>next</a>" for to in range(PAGES)[number + 1 : number + 5])
        with suppress(ConnectionError):
            self.send_response(200 if body else 404)
            self.send_header("Content-Type", "text/html")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


def serve_site() -> str:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Page)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def run(command: list[str], lines: str = "") -> str:
    done = subprocess.run(command, input=lines, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if done.returncode:
        raise Broken(f"`{command[1]}` exits with {done.returncode}: {done.stderr[-600:]}")
    return done.stdout


def expect_once(name: str, found: list[str], wanted: list[str]) -> None:
    missing = Counter(wanted) - Counter(found)
    extra = Counter(found) - Counter(wanted)
    if missing or extra:
        raise Broken(f"{name} lacks {list(missing)} and has too many of {list(extra)}")


def node_command(binary: str, data: Path) -> list[str]:
    return [binary, "node", "--data-dir", str(data), "--listen", "127.0.0.1:0", "--groups", "1"]


def wait_for_node(process: subprocess.Popen[bytes], log: Path) -> None:
    wait_until("the node is up", lambda: process.poll() is not None or " is up" in log.read_text())
    if process.returncode is not None:
        raise Broken(f"the node does not start: {log.read_text()[-600:]}")


@contextmanager
def running_node(binary: str, data: Path, log: Path) -> Iterator[None]:
    with log.open("w") as output, subprocess.Popen(node_command(binary, data), stdout=output, stderr=output) as process:
        try:
            wait_for_node(process, log)
            yield
        finally:
            process.kill()


class Crawl:
    """A crawl that is killed and resumed. After a cut, the same command writes each page once to every output."""

    def __init__(self, binary: str, root: Path) -> None:
        self.first_cut = 0.0
        self.site = serve_site()
        self.out = root / "out/crawl"
        rules = root.with_name("rules.yaml")
        rules.write_text(RULES)
        self.command = [binary, "crawl", f"{self.site}/0", *CRAWL_OPTIONS, "--rules", str(rules)]
        self.command += ["--data-dir", str(root / "state/crawl"), "--out", str(self.out)]

    def record(self, recorder: Recorder) -> None:
        Page.highest = 0
        with recorder.running(self.command) as process:
            wait_until("the crawl is under way", lambda: Page.highest >= PAGES // 3 or process.poll() is not None)
        recorder.run(self.command)

    def check(self, cut_time: float) -> None:
        run(self.command)
        numbers = [str(number) for number in range(PAGES)]
        urls = [f"{self.site}/{number}" for number in numbers]
        for name in ("pages.jsonl", "items.jsonl"):
            expect_once(name, [json.loads(line)["url"] for line in (self.out / name).read_text().splitlines()], urls)
        table = (self.out / "csv/items/page.csv").read_text("utf-8-sig")
        expect_once("the CSV file", [row["number"] for row in csv.DictReader(table.splitlines())], numbers)
        archive = b"".join(gzip.decompress(path.read_bytes()) for path in self.out.glob("warc/*.warc.gz"))
        expect_once("the archive", re.findall(r"<h1>(\d+)</h1>", archive.decode()), numbers)


class Node:
    """A node that takes writes and is killed twice. After a cut it starts, and has what it acknowledged."""

    def __init__(self, binary: str, root: Path) -> None:
        self.first_cut = 0.0
        self.binary = binary
        self.data = root / "state/node"
        self.scratch = root.parent
        self.acknowledged: dict[str, float] = {}

    def call(self, *arguments: str, lines: str = "") -> str:
        return run([self.binary, *arguments, "--data-dir", str(self.data)], lines)

    def write(self, size: int) -> None:
        key = f"key/{len(self.acknowledged):04}"
        self.call("registry", "set", key, "x" * size)
        self.acknowledged[key] = time.time()

    def record(self, recorder: Recorder) -> None:
        for _ in range(2):
            with recorder.running(node_command(self.binary, self.data)) as process:
                wait_for_node(process, recorder.log)
                for number in range(12):
                    self.write(1 + 300 * number**2)

    def check(self, cut_time: float) -> None:
        with running_node(self.binary, self.data, self.scratch / "log"):
            listed = self.call("registry", "list", "key/")
        lost = [key for key, at in self.acknowledged.items() if at < cut_time and key not in listed]
        if lost:
            raise Broken(f"acknowledged writes are lost: {lost}")


class Flush(Node):
    """A node that fills its memtables, so that RocksDB begins a new log, writes tables and appends to its MANIFEST."""

    def record(self, recorder: Recorder) -> None:
        with recorder.running(node_command(self.binary, self.data)) as process:
            wait_for_node(process, recorder.log)
            self.call("queue", "create", "work")
            (first_log,) = self.data.glob("db/*.log")

            def has_flushed() -> bool:
                if list(self.data.glob("db/*.log")) == [first_log]:
                    self.first_cut = time.time()
                    self.call("queue", "put", "work", lines=("x" * 40_000 + "\n") * 20)
                self.write(2_000)
                return not first_log.exists()

            wait_until("the first log is deleted", has_flushed)


def record_commands(binary: str, root: Path, recorder: Recorder) -> Iterator[str]:
    """Runs each command that writes files for the user, and yields its name once it has succeeded."""
    data = root.with_name("node")
    out = root / "out"
    to = ["--data-dir", str(data)]
    seed = f"{serve_site()}/0"
    with running_node(binary, data, root.with_name("node.log")):
        run([binary, "job", "submit", "--name", "site", "--seed", seed, *CRAWL_OPTIONS, "--wait", *to])
        for name, arguments in [
            ("job export", ["site", "--out", f"{out}/new/export", *to]),
            ("job export", ["site", "--out", f"{out}/new/export", "--replace", *to]),
            ("report", [f"{out}/new/export"]),
            ("snapshot save", ["--into", f"{out}/backups/daily", *to]),
            ("snapshot restore", ["latest", "--from", f"{out}/backups/daily", "--data-dir", f"{out}/nodes/restored"]),
            ("generate man", [f"{out}/man/man1"]),
        ]:
            recorder.run([binary, *name.split(), *arguments])
            yield name
