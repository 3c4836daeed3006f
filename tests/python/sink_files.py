"""Reads the files that sinks wrote for the test shop with pyarrow, DuckDB and the csv module.

Usage: sink_files.py serve
       sink_files.py download DIR
       sink_files.py count DIR COLUMN_PREFIX
       sink_files.py parquet|csv|jsonl DIR PAGES ITEMS
"""

import csv
import json
import os
import sys
import threading
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

BUCKET = "results"
NAME = '=Größe, "L"'


def client(endpoint: str) -> Any:
    import boto3

    return boto3.client(
        "s3", endpoint_url=endpoint, region_name="us-east-1", aws_access_key_id="a", aws_secret_access_key="b"
    )


def serve() -> None:
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    endpoint = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    client(endpoint).create_bucket(Bucket=BUCKET)
    print(endpoint, flush=True)
    threading.Event().wait()


def download(root: Path) -> None:
    s3 = client(os.environ["AWS_ENDPOINT_URL"])
    for listing in s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET):
        for entry in listing["Contents"]:
            path = root / entry["Key"]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(s3.get_object(Bucket=BUCKET, Key=entry["Key"])["Body"].read())


def assert_each_once(values: Iterable[Any], count: int) -> None:
    numbers = sorted(int(value) for value in values)
    assert numbers == list(range(count)), f"{len(numbers)} rows, {len(set(numbers))} distinct, expected {count}"


def check_parquet(root: Path, pages: int, items: int) -> None:
    import duckdb
    import pyarrow.parquet

    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    for table, column, count in [("pages", "title", pages), ("items/product", "number", items)]:
        assert_each_once(pyarrow.parquet.read_table(root / table)[column].to_pylist(), count)
        rows = database.sql(f"SELECT {column} FROM read_parquet('{root / table}/*')").fetchall()
        assert_each_once((row[0] for row in rows), count)
    for row in pyarrow.parquet.read_table(root / "items/product").to_pylist():
        assert row["tags"] == ["new"] * int(row["number"] % 3), row
        assert (row["name"], row["added"]) == (NAME, datetime(2025, 12, 24, tzinfo=UTC)), row
    for row in pyarrow.parquet.read_table(root / "pages").to_pylist():
        assert (row["status"], row["error"], row["truncated"]) == (200, None, False) and row["timings_total"] > 0, row


def count_values(folder: Path, prefix: str) -> None:
    import duckdb

    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    query = f"CREATE TABLE items AS SELECT * FROM read_parquet('{folder}/*.parquet', union_by_name = true)"
    database.execute(query)
    counts = database.sql(f"SELECT count(COLUMNS('^{prefix}')) FROM items")
    print(json.dumps(dict(zip(counts.columns, counts.fetchall()[0], strict=True))))


def check_csv(root: Path, pages: int, items: int) -> None:
    def read(pattern: str) -> list[dict[str, str]]:
        rows: list[dict[str, str]] = []
        for path in root.glob(pattern):
            with path.open(encoding="utf-8-sig", newline="") as file:
                rows.extend(csv.DictReader(file, strict=True))
        return rows

    products = read("items/product*.csv")
    assert_each_once((row["title"] for row in read("pages*.csv")), pages)
    assert_each_once((row["number"] for row in products), items)
    assert {(row["name"], row["added"]) for row in products} == {("'" + NAME, "2025-12-24")}


def check_jsonl(root: Path, pages: int, items: int) -> None:
    def read(pattern: str) -> Iterable[Any]:
        return (json.loads(line) for path in root.glob(pattern) for line in path.read_bytes().splitlines())

    assert_each_once((row["title"] for row in read("pages/*")), pages)
    assert_each_once((row["data"]["number"] for row in read("items/*")), items)


def main(command: str, *args: str) -> None:
    if command == "serve":
        serve()
    elif command == "download":
        download(Path(args[0]))
    elif command == "count":
        count_values(Path(args[0]), args[1])
    else:
        check = {"parquet": check_parquet, "csv": check_csv, "jsonl": check_jsonl}[command]
        check(Path(args[0]) / command, int(args[1]), int(args[2]))


if __name__ == "__main__":
    main(*sys.argv[1:])
