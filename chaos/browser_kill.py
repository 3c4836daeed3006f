#!/usr/bin/env python3
"""The browser-kill drill: crawls with `--render always` while browsers and renderers are killed or frozen at random.

The crawler itself is killed twice and resumed. Every page must have one record with its rendered text, memory must be
flat, and no process may outlive the crawler. The seed fixes the schedule of faults, but not their timing. Needs Linux.
"""

import argparse
import hashlib
import json
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / "tests" / name) for name in ("apps", "bench", "python")]

from app_server import Reply, json_reply, serve
from kit import Process, process_tree
from spider import ENVIRONMENT

# Target, signal and weight.
FAULTS = {
    "browser_kill": ("browser", signal.SIGKILL, 4),
    "renderer_kill": ("renderer", signal.SIGKILL, 4),
    "browser_freeze": ("browser", signal.SIGSTOP, 1),
    "renderer_freeze": ("renderer", signal.SIGSTOP, 1),
}
# In shares of the site. A restart would hide a leak, so these come early and memory is compared after the last one.
CRAWLER_KILLS = [(0.03, 0.08), (0.1, 0.15)]
POLL_SECONDS = 0.1
SAMPLE_SECONDS = 2
PROGRESS_SECONDS = 10
STALL_SECONDS = 120
EXIT_SECONDS = 10
MIN_SAMPLES = 15
MAX_GROWTH = 1.25
FAN_OUT = 8

SHELL = b'<!DOCTYPE html><title>Drill</title><body><script src="/app.js"></script>'
SCRIPT = b"""
fetch("/data" + location.pathname).then(response => response.json()).then(({text, links}) => {
    const add = name => document.body.appendChild(document.createElement(name));
    add("p").textContent = text;
    for (const link of links) add("div").appendChild(Object.assign(document.createElement("a"), link));
});
"""


class PageTree:
    """A tree of pages. Neighbours link to each other too, so that one incomplete page hides no other."""

    def __init__(self, pages: int) -> None:
        self.pages = pages
        self.loaded: set[int] = set()

    def text(self, page: int) -> str:
        return " ".join(hashlib.sha256(f"{page} {n}".encode()).hexdigest()[:8] for n in range(50))

    def links(self, page: int) -> list[int]:
        children = range(page * FAN_OUT + 1, (page + 1) * FAN_OUT + 1)
        return [*(child for child in children if child < self.pages), *((page + n) % self.pages for n in (-1, 1, 2))]

    def words(self, page: int) -> list[str]:
        return [*self.text(page).split(), *(f"to-{link}" for link in self.links(page))]

    def respond(self, path: str) -> Reply:
        if path == "/app.js":
            return "text/javascript", SCRIPT
        if not (match := re.fullmatch(r"(/data)?/page/(\d+)", path)):
            return None
        if not match[1]:
            return "text/html", SHELL
        page = int(match[2])
        self.loaded.add(page)
        links = [{"href": f"/page/{link}", "text": f"to-{link}"} for link in self.links(page)]
        return json_reply({"text": self.text(page), "links": links})


@dataclass(frozen=True)
class Sample:
    total_mib: float
    crawler_mib: float
    processes: int


def browser_processes(crawler: int) -> dict[str, list[Process]]:
    """A browser's main process is the parent of a zygote, which tells it from a wrapper script."""
    running = [process for process in process_tree.descendants(crawler) if process.is_alive() and not process.is_stopped()]
    matches = {process.pid: re.search(r"--type=([\w-]+)", process.command) for process in running}
    types = {pid: match[1] for pid, match in matches.items() if match}
    parents = {process.parent for process in running if process.pid in types}
    return {
        "browser": [process for process in running if process.pid in parents and process.pid not in types],
        "renderer": [process for process in running if types.get(process.pid) == "renderer"],
    }


class Drill:
    def __init__(self, site: PageTree, command: list[str], log: Path, seed: int, fault_every: int) -> None:
        self.site, self.command, self.log = site, command, log
        self.random = random.Random(seed)
        self.crawler_kills = [max(2, int(site.pages * self.random.uniform(*span))) for span in CRAWLER_KILLS]
        count = site.pages // fault_every if fault_every else 0
        kinds = self.random.choices(list(FAULTS), [weight for _, _, weight in FAULTS.values()], k=count)
        # Each fault is due when that many pages have loaded their data.
        self.schedule = sorted((self.random.randint(1, site.pages), kind) for kind in kinds)
        self.faults: Counter[str] = Counter()
        self.samples: list[Sample] = []
        self.failures: list[str] = []

    def run(self) -> None:
        for kill_at in [*self.crawler_kills, None]:
            self.samples.clear()
            # In a session of its own, the kernel treats the crawler's orphans as if init had adopted them.
            with self.log.open("ab") as log:
                crawler = subprocess.Popen(
                    self.command, env=ENVIRONMENT, stdout=log, stderr=log, start_new_session=True
                )
            try:
                self.supervise(crawler, kill_at)
            finally:
                code = crawler.poll()
                crawler.kill()
                crawler.wait()
                left = process_tree.end_descendants(EXIT_SECONDS)
            if left:
                event = "kill -9" if code is None else "exit"
                self.failures.append(f"left {EXIT_SECONDS} s after the crawler's {event}: {', '.join(map(str, left))}")
            if code:
                self.failures.append(f"the crawler exited with code {code}:\n{self.log.read_text()[-2000:]}")
            if code is not None or kill_at is None:
                return
            self.faults["crawler_kill"] += 1

    def supervise(self, crawler: subprocess.Popen[bytes], kill_at: int | None) -> None:
        """Returns when the crawler has exited, has stalled, or is due to be killed."""
        advanced = sampled = reported = time.monotonic()
        loaded = first = len(self.site.loaded)
        while crawler.poll() is None:
            now = time.monotonic()
            if len(self.site.loaded) > loaded:
                loaded, advanced = len(self.site.loaded), now
            if now - advanced > STALL_SECONDS:
                self.failures.append(f"no new page for {STALL_SECONDS} s after {loaded} pages")
                return
            if kill_at and loaded >= kill_at and loaded > first:
                # A frozen browser cannot notice that its pipe has closed.
                if self.faults["crawler_kill"] and self.schedule:
                    self.inject(crawler.pid, "browser_freeze")
                return
            if self.schedule and self.schedule[0][0] <= loaded and self.inject(crawler.pid, self.schedule[0][1]):
                del self.schedule[0]
            if now - sampled > SAMPLE_SECONDS and first < loaded < self.site.pages:
                sampled = now
                self.sample(crawler.pid)
            if now - reported > PROGRESS_SECONDS:
                reported = now
                memory = f", {self.samples[-1].total_mib:.0f} MiB" if self.samples else ""
                print(f"{loaded} of {self.site.pages} pages, {self.faults.total()} faults{memory}", file=sys.stderr)
            with suppress(subprocess.TimeoutExpired):
                crawler.wait(POLL_SECONDS)

    def inject(self, crawler: int, kind: str) -> bool:
        target, number, _ = FAULTS[kind]
        if candidates := browser_processes(crawler)[target]:
            self.random.choice(candidates).signal(number)
            self.faults[kind] += 1
        return bool(candidates)

    def sample(self, crawler: int) -> None:
        process_tree.reap(except_pid=crawler)
        sizes = {process.pid: process.pss_mib() for process in process_tree.descendants()}
        self.samples.append(Sample(sum(sizes.values()), sizes.get(crawler, 0), len(sizes)))

    def check_growth(self) -> dict[str, list[int]] | None:
        """Returns the medians of the first and the last third, unless the run was too short."""
        if len(self.samples) < MIN_SAMPLES:
            return None
        third = len(self.samples) // 3
        thirds = self.samples[:third], self.samples[-third:]
        medians = {
            name: [round(statistics.median(getattr(sample, name) for sample in part)) for part in thirds]
            for name in vars(self.samples[0])
        }
        self.failures += [f"{name} grew from {a} to {b}" for name, (a, b) in medians.items() if b > a * MAX_GROWTH]
        return medians

    def check_records(self, origin: str, file: Path) -> dict[str, int]:
        records = [json.loads(line) for line in file.read_bytes().splitlines()] if file.exists() else []
        pages = {f"{origin}/page/{page}": page for page in range(self.site.pages)}
        counts = Counter(record["url"] for record in records)
        known = [record for record in records if record["url"] in pages]
        timed_out, incomplete, wrong = 0, 0, []
        for record in known:
            words, expected = (record.get("content") or "").split(), self.site.words(pages[record["url"]])
            late = any("--render-timeout" in note for note in record["notes"])
            timed_out += late
            if late and not record["error"] and words == expected[: len(words)]:
                incomplete += words != expected
            elif words != expected or not record.get("render"):
                wrong.append(str({key: record.get(key) for key in ("url", "error", "attempt", "notes", "content")}))
        problems = {
            "pages have no record": [url for url in pages if not counts[url]],
            "pages have several records": [url for url in pages if counts[url] > 1],
            "records are of unknown URLs": [url for url in counts if url not in pages],
            "records lack their rendered text": wrong,
        }
        self.failures += [f"{len(cases)} {problem}, such as {cases[0]}" for problem, cases in problems.items() if cases]
        retried = sum(record["attempt"] > 1 for record in known)
        return {"records": len(records), "retried": retried, "timed_out": timed_out, "incomplete": incomplete}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--pages", type=int, default=3000, help="size of the site (default: 3000)")
    parser.add_argument("--seed", type=int, default=random.randrange(2**32), help="default: random")
    parser.add_argument("--browsers", type=int, default=8, help="size of the browser pool (default: 8)")
    parser.add_argument("--browser", help="path of the browser (default: the one that the crawler finds)")
    parser.add_argument("--fault-every", type=int, default=20, help="pages per browser fault; 0 for none (default: 20)")
    parser.add_argument("--render-timeout", default="5s", help="passed to the crawler (default: 5s)")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    args = parser.parse_args()
    if args.pages < 20 or args.browsers < 1 or args.fault_every < 0:
        parser.error("--pages must be at least 20, --browsers at least 1, and --fault-every at least 0")
    binary = os.path.abspath(shutil.which(args.binary) or sys.exit(f"cannot run {args.binary}; check the path"))
    signal.signal(signal.SIGTERM, lambda received, _: sys.exit(128 + received))
    process_tree.adopt_orphans()

    site, work, started = PageTree(args.pages), Path(tempfile.mkdtemp(prefix="dolomedes-browser-kill-")), time.monotonic()
    print(f"seed {args.seed}; files are in {work}, and are kept unless the drill passes", file=sys.stderr)
    with serve(site.respond) as origin:
        command = [binary, "crawl", f"{origin}/page/0", "--allow-net", "127.0.0.0/8", "--content", "text"]
        command += ["--delay", "0", "--per-host", str(args.browsers), "--max-attempts", "10", "--retry-delay", "100ms"]
        command += ["--render", "always", "--render-timeout", args.render_timeout, "--browsers", str(args.browsers)]
        command += ["--out", str(work / "out"), "--data-dir", str(work / "data")]
        command += ["--browser", args.browser] if args.browser else []
        drill = Drill(site, command, work / "log", args.seed, args.fault_every)
        drill.run()
    counts, medians = drill.check_records(origin, work / "out/pages.jsonl"), drill.check_growth()
    if len(drill.schedule) * 2 > args.pages // (args.fault_every or 1):
        drill.failures.append(f"{len(drill.schedule)} faults, over half of all, were not injected")
    seconds = round(time.monotonic() - started)

    if args.json:
        result = {"seed": args.seed, "seconds": seconds, **counts, "faults": drill.faults, "thirds": medians}
        print(json.dumps({**result, "failures": drill.failures}))
    else:
        print("{records} records: {retried} retried, {timed_out} timed out, {incomplete} incomplete".format(**counts))
        print("faults:", ", ".join(f"{count} {kind}" for kind, count in sorted(drill.faults.items())))
        growth = ", ".join(f"{name} {first} to {last}" for name, (first, last) in (medians or {}).items())
        print("first to last third:", growth or "not checked, because the run was too short")
        verdict = "FAILED" if drill.failures else "passed"
        print(*drill.failures, f"{verdict} in {seconds} s, seed {args.seed}", sep="\n")
    if drill.failures:
        sys.exit(1)
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
