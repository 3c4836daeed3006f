"""Measures item tables. It is not part of the suite: `tests/run --python table_bench.py -n 0 -s`."""

import json
import os
import subprocess
import time

import pytest

from kit import Site, dolomedes, write_file
from tables.harness import PAGED, Postgres, Spider, hits, page_number

pytestmark = pytest.mark.timeout(0)
ITEMS, ROWS = 1_000_000, 200_000


def measure(what, child):
    start = time.monotonic()
    _, status, usage = os.wait4(child.process.pid, 0)
    assert status == 0, child.stderr
    print(f"{what}: {usage.ru_maxrss >> 10} MiB, {usage.ru_utime + usage.ru_stime:.0f} s of CPU, {time.monotonic() - start:.1f} s")


def test_a_round_that_changes_one_item_in_a_hundred():
    site, last_request = Site(), []
    spider = Spider(site.url(), PAGED)
    for first in (0, ITEMS // 200):

        def listing(request, ids=range(first, first + ITEMS)):
            last_request[:] = [time.monotonic()]
            return hits(ids[500 * (page_number(request) - 1) :][:500])

        site.routes["/"] = listing
        measure("round", spider.start("--refresh", "--strict"))
        print(f"from its last request to its end: {time.monotonic() - last_request[0]:.1f} s")
    for name in "table.csv", "table.parquet":
        child = dolomedes("items", spider.out, "--save", spider.out / name, "--json")
        measure(f"items --save {name}", child)
        assert json.loads(child.stdout)["items"] == ITEMS


def test_rate_of_the_sink_beside_psql():
    database, table = Postgres("--fsync=on"), "bench_items_product"
    print(dolomedes("bench", "sink", database.url, "--rows", ROWS).finish().stdout)
    rows = database.sql(f"COPY {table} TO STDOUT")
    updates = ", ".join(f"{name} = excluded.{name}" for name in database.rows(f"SELECT * FROM {table} LIMIT 1")[0])
    script = write_file(
        "load.sql",
        f"CREATE TEMPORARY TABLE stage (LIKE {table});\nCOPY stage FROM STDIN;\n{rows}\\.\n"
        f"INSERT INTO {table} SELECT * FROM stage ON CONFLICT (_id, _job) DO UPDATE SET {updates};",
    )
    database.sql(f"TRUNCATE {table}")
    start = time.monotonic()
    subprocess.run(["psql", "-Xq1f", script, database.url], check=True)
    print(f"psql: {ROWS / (time.monotonic() - start):.0f} rows/s")
    assert int(database.sql(f"SELECT count(*) FROM {table}")) == ROWS


def test_checking_an_equal_table():
    site = Site({"/": lambda request: hits(range(ITEMS)[500 * (page_number(request) - 1) :][:500])})
    for name, sink in {"without a table": [], "with a table": ["--sink", f"{Postgres().url}?only=items"]}.items():
        spider = Spider(site.url(), PAGED)
        measure(f"the first round {name}", spider.start("--refresh", *sink))
        measure(f"an unchanged round {name}", spider.start("--refresh", "--strict", *sink))
