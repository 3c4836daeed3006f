#!/usr/bin/env python3
"""Compares `dolomedes bench sink` with one insert of the same rows by clickhouse-client, from a file in the Native format.

It starts its own clickhouse-server on loopback.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "python"))

from kit import cleanup, free_port, temporary_directory, wait_for

CONFIG = """<yandex>
  <logger><level>error</level><console>1</console></logger>
  <listen_host>127.0.0.1</listen_host><tcp_port>{port}</tcp_port>
  <path>{directory}/data/</path><mark_cache_size>67108864</mark_cache_size><timezone>UTC</timezone>
  <profiles><default/></profiles><quotas><default/></quotas>
  <users><default>
    <password/><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota>
  </default></users>
</yandex>"""
TABLE = "bench.bench_pages"


def client(port: int, query: str) -> list[str]:
    return ["clickhouse-client", "--host", "127.0.0.1", "--port", str(port), "--query", query]


def start_server(directory: Path) -> int:
    port = free_port()
    config = directory / "config.xml"
    config.write_text(CONFIG.format(port=port, directory=directory))
    command = ["clickhouse-server", f"--config-file={config}"]
    server = cleanup.enter_context(subprocess.Popen(command, cwd=directory, stderr=subprocess.DEVNULL))
    cleanup.callback(server.kill)
    wait_for("ClickHouse", lambda: subprocess.run(client(port, "SELECT 1"), capture_output=True).returncode == 0)
    return port


def measure(binary: str, port: int, rows: int, native: Path) -> dict[str, float]:
    def check_and_empty() -> None:
        count = int(subprocess.check_output(client(port, f"SELECT count() FROM {TABLE}")))
        if count != rows:
            sys.exit(f"the table has {count} rows instead of {rows}")
        subprocess.run(client(port, f"TRUNCATE TABLE {TABLE}"), check=True)
        os.sync()

    command = [binary, "bench", "sink", f"clickhouse://127.0.0.1:{port}/bench", f"--rows={rows}", "--json"]
    sink = json.loads(subprocess.check_output(command))["rows_per_second"]
    with native.open("wb") as file:
        subprocess.run(client(port, f"SELECT * FROM {TABLE} FORMAT Native"), stdout=file, check=True)
    check_and_empty()

    with native.open("rb") as source:
        started = time.monotonic()
        subprocess.run(client(port, f"INSERT INTO {TABLE} FORMAT Native"), stdin=source, check=True)
        peer = rows / (time.monotonic() - started)
    check_and_empty()
    return {"sink_rows_per_second": sink, "client_rows_per_second": round(peer), "ratio": round(sink / peer, 2)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="path of the dolomedes binary")
    parser.add_argument("--rows", type=int, default=400_000)
    parser.add_argument("--rounds", type=int, default=3)
    arguments = parser.parse_args()
    os.environ["PATH"] += ":/usr/sbin"
    with cleanup:
        directory = temporary_directory()
        port = start_server(directory)
        ratios = []
        for _ in range(arguments.rounds):
            result = measure(arguments.binary, port, arguments.rows, directory / "rows.native")
            print(json.dumps(result), flush=True)
            ratios.append(result["ratio"])
        print(json.dumps({"median_ratio": round(statistics.median(ratios), 2)}))


if __name__ == "__main__":
    main()
