#!/usr/bin/env python3
"""Records the writes, syncs and renames of short runs, and recovers from the states that a power cut may leave.

Needs strace, but not root. Exit code: 0 if every promise was kept, 1 if not, 2 for a usage error.
"""

import argparse
import json
import math
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/python"))

from disk import Disk, Image, read_image, write_image
from kit import cleanup, use_binary
from recorder import Recorder
from workloads import Broken, Crawl, Flush, Writes, record_commands

RUNS: dict[str, type[Crawl | Writes]] = {"crawl": Crawl, "node": Writes, "flush": Flush}
WORKLOADS = [*RUNS, "commands"]


def differences(one: Image, other: Image) -> list[str]:
    return sorted({name for name, _ in one.items() ^ other.items()})


def check_end(recorder: Recorder, root: Path, command: str) -> list[int]:
    """Checks that the results are durable. Returns the positions of the calls that changed the disk."""
    disk = Disk(root)
    positions = [position for position, call in enumerate(recorder.calls) if disk.apply(call)]
    real = read_image(root)
    if wrong := differences(disk.image(True), real):
        raise RuntimeError(f"the recording does not explain {wrong}")
    lost = []
    for name in differences(disk.image(False), real):
        # A deleted file may come back. Locks, hidden files and RocksDB's diagnostics are no results.
        if name in real and name.startswith("out") and not Path(name).name.startswith((".", "LOCK", "LOG")):
            lost.append(name)
    if lost:
        raise Broken(f"`{command}` has succeeded without syncing {lost[:8]}")
    return positions


def check_cuts(name: str, binary: str, root: Path, cuts: int, rng: Random) -> None:
    workload = RUNS[name](binary, root)
    recorder = Recorder(root.parent)
    workload.record(recorder)
    calls = recorder.calls
    positions = [position for position in check_end(recorder, root, name) if calls[position].time >= workload.first_cut]
    disk = Disk(root)
    applied = 0
    # The power fails just before one of these calls, or after the last.
    for number, position in enumerate(sorted(rng.choices([*positions, len(calls)], k=cuts)), 1):
        for call in calls[applied:position]:
            disk.apply(call)
        applied = position
        image = disk.image(rng)
        shutil.rmtree(root)
        write_image(image, root)
        try:
            workload.check(calls[position].time if position < len(calls) else math.inf)
        except (Broken, OSError, ValueError, subprocess.TimeoutExpired) as error:
            kept = Path(tempfile.mkdtemp(prefix="dolomedes-cut-"), "disk")
            write_image(image, kept)
            raise Broken(f"cut {number}, whose files are kept in {kept}: {error}") from error
        if number % 50 == 0:
            print(f"{name}: {number} of {cuts} cuts", file=sys.stderr)


def check_commands(binary: str, root: Path) -> None:
    recorder = Recorder(root.parent)
    for command in record_commands(binary, root, recorder):
        check_end(recorder, root, command)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the `dolomedes` binary")
    parser.add_argument("--only", choices=WORKLOADS, help="run one workload")
    parser.add_argument("--cuts", type=int, default=300, help="cuts in each recorded run (default: 300)")
    parser.add_argument("--seed", type=int, default=1, help="chooses the moments and the losses (default: 1)")
    parser.add_argument("--json", action="store_true", help="print one JSON object per workload")
    options = parser.parse_args()
    if options.cuts < 1:
        parser.error("--cuts must be at least 1")
    for program in (options.binary, "strace"):
        if not shutil.which(program):
            parser.error(f"cannot run `{program}`; `chaos/run drill crash-states` builds and installs what is needed")

    use_binary(options.binary)
    is_kept = True
    for name in [options.only] if options.only else WORKLOADS:
        violation = None
        with tempfile.TemporaryDirectory(prefix="dolomedes-cuts-") as scratch, cleanup:
            root = Path(scratch).resolve() / "disk"
            root.mkdir()
            try:
                if name == "commands":
                    check_commands(options.binary, root)
                else:
                    check_cuts(name, options.binary, root, options.cuts, Random(options.seed))
            except Broken as error:
                violation = str(error).strip()
                is_kept = False
        verdict = "broken" if violation else "kept"
        if options.json:
            print(json.dumps({"workload": name, "verdict": verdict, "violation": violation}), flush=True)
        else:
            # chaos/sabotage/run expects the whole violation on one line.
            detail = "\n  " + violation.replace("\n", " ") if violation else ""
            print(f"{name}: {verdict}{detail}", flush=True)
    return 0 if is_kept else 1


if __name__ == "__main__":
    sys.exit(main())
