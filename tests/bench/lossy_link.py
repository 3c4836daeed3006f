#!/usr/bin/env python3
"""Times a crawl of Caddy over HTTP/2 and HTTP/3, through a link with delay and loss.

Needs root, caddy, ip and openssl. Runs in a network namespace of its own. The link is a TUN device that returns each IP
packet with its addresses swapped, so TCP and QUIC feel it alike.
"""

import argparse
import fcntl
import json
import os
import random
import select
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from pathlib import Path

NEAR, FAR = "10.0.0.1", "10.0.0.2"
ISOLATED = "DOLOMEDES_LOSSY_LINK_ISOLATED"
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
CADDYFILE = """{
    admin off
    auto_https off
}
https://a.test {
    tls cert.pem key.pem
    root * www
    file_server
}
"""


def relay(tun: int, delay: float, loss: float) -> None:
    in_flight: deque[tuple[float, bytes]] = deque()
    while True:
        wait = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else None
        if select.select([tun], [], [], wait)[0]:
            packet = os.read(tun, 2048)
            if packet[0] >> 4 == 4 and random.random() >= loss:
                # The swap leaves all checksums valid.
                in_flight.append((time.monotonic() + delay, packet[:12] + packet[16:20] + packet[12:16] + packet[20:]))
        while in_flight and in_flight[0][0] <= time.monotonic():
            os.write(tun, in_flight.popleft()[1])


def start_link(args: argparse.Namespace) -> None:
    tun = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH22x", b"lossy", IFF_TUN | IFF_NO_PI))
    for command in [
        "link set lo up",
        f"address add {NEAR}/32 dev lossy",
        "link set lossy up txqueuelen 10000",
        f"route add {FAR} dev lossy congctl {args.tcp_congestion}",
    ]:
        subprocess.run(["ip", *command.split()], check=True)
    threading.Thread(target=relay, args=(tun, args.rtt / 2000, args.loss / 100), daemon=True).start()


def write_site(home: Path, pages: int, size: int) -> None:
    (home / "www").mkdir()
    for page in range(pages):
        links = "".join(f'<a href="/{n}.html">{n}</a>' for n in range(page * 30 + 1, min(page * 30 + 31, pages)))
        (home / f"www/{page}.html").write_text(f"<title>{page}</title>{links}".ljust(size, "x"))
    (home / "Caddyfile").write_text(CADDYFILE)
    certify = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=a.test"
    subprocess.run([*certify.split(), "-addext", "subjectAltName=DNS:a.test"], cwd=home, check=True, capture_output=True)


def wait_for_caddy(log: Path) -> None:
    for _ in range(300):
        with socket.socket() as probe:
            if probe.connect_ex((NEAR, 443)) == 0:
                return
        time.sleep(0.1)
    sys.exit(f"Caddy did not start:\n{log.read_text()}")


def crawl(args: argparse.Namespace, home: Path, version: str) -> float:
    flags = f"--http {version} --per-host {args.per_host} --resolve a.test={FAR} --allow-net {FAR}/32"
    flags += " --ca-file cert.pem --delay 0 --traps off --out out --fresh --quiet --json"
    command = [args.binary.resolve(), "crawl", "https://a.test/0.html", *flags.split()]
    started = time.monotonic()
    subprocess.run(command, cwd=home, check=True, stdout=subprocess.DEVNULL)
    seconds = time.monotonic() - started
    records = map(json.loads, (home / "out/pages.jsonl").read_text().splitlines())
    pages = sum((record.get("status"), record.get("protocol")) == (200, f"HTTP/{version}") for record in records)
    if pages != args.pages:
        sys.exit(f"HTTP/{version} fetched {pages} of {args.pages} pages")
    print(f"HTTP/{version}: {seconds:.1f} s", flush=True)
    return seconds


def compare_with_curl(args: argparse.Namespace, home: Path) -> None:
    (home / "www/file.bin").write_bytes(random.randbytes(args.file_mib << 20))
    fetch = [args.binary.resolve(), *f"fetch --body --resolve a.test={FAR} --allow-net {FAR}/32 --ca-file cert.pem".split()]
    commands = {
        "curl": f"curl --silent --http2 --noproxy * --resolve a.test:443:{FAR} --cacert cert.pem".split(),
        "HTTP/2": [*fetch, "--http", "2"],
        "HTTP/3": [*fetch, "--http", "3"],
    }
    times: dict[str, list[float]] = {name: [] for name in commands}
    for _ in range(args.rounds):
        for name, command in commands.items():
            started = time.monotonic()
            done = subprocess.run([*command, "https://a.test/file.bin"], cwd=home, capture_output=True)
            times[name].append(time.monotonic() - started)
            if done.stdout != (home / "www/file.bin").read_bytes():
                sys.exit(f"{name} did not get the file: {done.stderr.decode()}")
    for name, seconds in times.items():
        median = statistics.median(seconds)
        print(f"median: {name} {median:.2f} s ({median / statistics.median(times['curl']):.0%})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("binary", type=Path, help="the dolomedes binary")
    parser.add_argument("--pages", type=int, default=1000, help="pages of the site")
    parser.add_argument("--page-bytes", type=int, default=20_000, help="size of a page")
    parser.add_argument("--per-host", type=int, default=8, help="concurrent requests")
    parser.add_argument("--rtt", type=float, default=50, help="round-trip delay in milliseconds")
    parser.add_argument("--loss", type=float, default=2, help="percentage of packets lost in each direction")
    parser.add_argument("--tcp-congestion", default="cubic", help="TCP's congestion control")
    parser.add_argument("--rounds", type=int, default=3, help="crawls per protocol")
    parser.add_argument("--file-mib", type=int, help="instead of crawling, download one file of this size beside curl")
    args = parser.parse_args()
    if ISOLATED not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], {**os.environ, ISOLATED: "1"})
    start_link(args)
    with tempfile.TemporaryDirectory() as name, open(f"{name}/caddy.log", "w") as log:
        home = Path(name)
        write_site(home, args.pages, args.page_bytes)
        env = {"PATH": os.environ["PATH"], "HOME": name}
        with subprocess.Popen(["caddy", "run"], cwd=home, env=env, stderr=log) as caddy:
            try:
                wait_for_caddy(Path(log.name))
                if args.file_mib:
                    return compare_with_curl(args, home)
                rounds = [(crawl(args, home, "2"), crawl(args, home, "3")) for _ in range(args.rounds)]
            finally:
                caddy.kill()
    two, three = (statistics.median(times) for times in zip(*rounds))
    print(f"median: HTTP/2 {two:.1f} s, HTTP/3 {three:.1f} s ({three / two:.0%})")


if __name__ == "__main__":
    main()
