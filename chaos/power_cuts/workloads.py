"""The runs that are recorded, and what must hold after a cut in each. Their results go below `root/out`."""

import csv
import gzip
import json
import re
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from kit import Node, Site, html, links, wait_for
from recorder import TIMEOUT, Recorder

PAGES = 40
RULES = "rules: [{name: page, key: [number], fields: {number: {css: 'h1::text'}}}]"
CRAWL_OPTIONS = ["--allow-net", "127.0.0.1/32", "--delay", "0", "--per-host", "4", "--warc", "--sink", "csv"]


class Broken(Exception):
    """A promise was not kept."""


def serve_site() -> Site:
    """Page N links to the next four."""
    site = Site()
    for number in range(PAGES):
        site.routes[f"/{number}"] = html(f"<h1>{number}</h1>{links(*range(PAGES)[number + 1 : number + 5])}")
    return site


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


def start_node(data: Path) -> Node:
    try:
        return Node("--groups", "1", data=data, tls=True)
    except AssertionError as error:
        raise Broken(f"the node does not start: {str(error)[-600:]}") from error


@contextmanager
def recorded_node(recorder: Recorder, binary: str, data: Path) -> Iterator[None]:
    with recorder.running([binary, "node", "--data-dir", str(data), "--listen", "127.0.0.1:0", "--groups", "1"]) as strace:
        wait_for("the node's start", lambda: not strace.is_running() or " is up" in strace.stderr, TIMEOUT)
        if not strace.is_running():
            raise Broken(f"the node does not start: {strace.stderr[-600:]}")
        yield


class Crawl:
    """A crawl that is killed and resumed. After a cut, the same command writes each page once to every output."""

    def __init__(self, binary: str, root: Path) -> None:
        self.first_cut = 0.0
        self.site = serve_site()
        self.out = root / "out/crawl"
        rules = root.with_name("rules.yaml")
        rules.write_text(RULES)
        self.command = [binary, "crawl", self.site.url("/0"), *CRAWL_OPTIONS, "--rules", str(rules)]
        self.command += ["--data-dir", str(root / "state/crawl"), "--out", str(self.out)]

    def record(self, recorder: Recorder) -> None:
        page = f"/{PAGES // 3}"
        with recorder.running(self.command) as strace:
            wait_for(page, lambda: self.site.requests(page) or not strace.is_running(), TIMEOUT, interval=0.005)
        recorder.run(self.command)

    def check(self, cut_time: float) -> None:
        run(self.command)
        numbers = [str(number) for number in range(PAGES)]
        urls = [self.site.url(f"/{number}") for number in numbers]
        for name in ("pages.jsonl", "items.jsonl"):
            expect_once(name, [json.loads(line)["url"] for line in (self.out / name).read_text().splitlines()], urls)
        table = (self.out / "csv/items/page.csv").read_text("utf-8-sig")
        expect_once("the CSV file", [row["number"] for row in csv.DictReader(table.splitlines())], numbers)
        archive = b"".join(gzip.decompress(path.read_bytes()) for path in self.out.glob("warc/*.warc.gz"))
        expect_once("the archive", re.findall(r"<h1>(\d+)</h1>", archive.decode()), numbers)


class Writes:
    """A node that takes writes and is killed twice. After a cut it starts, and has what it acknowledged."""

    def __init__(self, binary: str, root: Path) -> None:
        self.first_cut = 0.0
        self.binary = binary
        self.data = root / "state/node"
        self.acknowledged: dict[str, float] = {}

    def call(self, *arguments: str, lines: str = "") -> str:
        return run([self.binary, *arguments, "--data-dir", str(self.data)], lines)

    def write(self, size: int) -> None:
        key = f"key/{len(self.acknowledged):04}"
        self.call("registry", "set", key, "x" * size)
        self.acknowledged[key] = time.time()

    def record(self, recorder: Recorder) -> None:
        for _ in range(2):
            with recorded_node(recorder, self.binary, self.data):
                for number in range(12):
                    self.write(1 + 300 * number**2)

    def check(self, cut_time: float) -> None:
        node = start_node(self.data)
        listed = self.call("registry", "list", "key/")
        node.kill()
        lost = [key for key, at in self.acknowledged.items() if at < cut_time and key not in listed]
        if lost:
            raise Broken(f"acknowledged writes are lost: {lost}")


class Flush(Writes):
    """A node that fills its memtables, so that RocksDB begins a new log, writes tables and appends to its MANIFEST."""

    def record(self, recorder: Recorder) -> None:
        with recorded_node(recorder, self.binary, self.data):
            self.call("queue", "create", "work")
            (first_log,) = self.data.glob("db/*.log")

            def has_flushed() -> bool:
                if list(self.data.glob("db/*.log")) == [first_log]:
                    self.first_cut = time.time()
                    self.call("queue", "put", "work", lines=("x" * 40_000 + "\n") * 20)
                self.write(2_000)
                return not first_log.exists()

            wait_for("the deletion of the first log", has_flushed, TIMEOUT, interval=0.005)


def record_commands(binary: str, root: Path, recorder: Recorder) -> Iterator[str]:
    """Runs each command that writes files for the user, and yields its name once it has succeeded."""
    data = root.with_name("node")
    out = root / "out"
    to = ["--data-dir", str(data)]
    seed = serve_site().url("/0")
    start_node(data)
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
