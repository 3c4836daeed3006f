#!/usr/bin/env python3
"""`check` beside lychee and `download` beside wget, on a built site: site_tools.py BINARY LYCHEE DIRECTORY"""

import json
import subprocess
import sys
import tempfile
import threading
import time
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

RUNS = 3


class Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


def seconds(*command: str | Path) -> float:
    started = time.monotonic()
    subprocess.run(command, capture_output=True, check=False)
    return round(time.monotonic() - started, 2)


def kibibytes(directory: Path) -> int:
    return int(subprocess.check_output(["du", "-sk", directory]).split()[0])


def main(binary: str, lychee: str, directory: str) -> None:
    root = Path(directory).resolve()
    ours, theirs = [], []
    for _ in range(RUNS):
        ours.append(seconds(binary, "check", root, "--offline"))
        theirs.append(seconds(lychee, "--offline", "--include-fragments", "--no-progress", "--root-dir", root, f"{root}/**/*.html"))
    print(json.dumps({"check_seconds": min(ours), "lychee_seconds": min(theirs), "ratio": round(min(ours) / min(theirs), 2)}), flush=True)

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=root)) as server, tempfile.TemporaryDirectory() as scratch:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url, copy, mirror = f"http://127.0.0.1:{server.server_port}/", Path(scratch, "copy"), Path(scratch, "mirror")
        seconds(binary, "download", url, "-o", copy, "--allow-net", "127.0.0.1/32", "--delay", "0", "--exclude", "^https?://[a-z]")
        seconds("wget", "--mirror", "--convert-links", "--page-requisites", "--adjust-extension", "-P", mirror, url)
        print(json.dumps({"copy_kib": kibibytes(copy), "wget_kib": kibibytes(mirror), "ratio": round(kibibytes(copy) / kibibytes(mirror), 2)}))


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
