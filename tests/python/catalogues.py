"""Crawls of Datasette and of Apache's directory index. Part of `tests/run --long`; `.ci/setup catalogues` installs them."""

import json
import re
import socket
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from kit import Child, free_port, temporary_directory, write_file
from render.harness import Crawl


def datasette():
    database, rows = temporary_directory() / "weather.db", range(1, 3_001)
    with closing(sqlite3.connect(database)) as connection, connection:
        connection.execute("CREATE TABLE rain (id INTEGER PRIMARY KEY, mm REAL)")
        connection.executemany("INSERT INTO rain VALUES (?, ?)", [(row, row * 37 % 1_009 / 10) for row in rows])
    server = Child(Path.home() / ".cache/dolomedes-datasette/bin/datasette", database, "--port", 0)
    home = server.wait_for("Datasette", lambda: re.search(r"http://127\.0\.0\.1:\d+", server.stderr))[0]
    return home, {f"{home}/weather/rain/{row}" for row in rows}


def apache():
    root, port = temporary_directory(), free_port()
    root.chmod(0o755)
    names = [f"{year}/{month:02}/{day:02}.csv" for year in range(2015, 2021) for month in range(1, 13) for day in range(1, 29)]
    for number, name in enumerate(names):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        # Days without rain have equal files.
        (root / name).write_text(f"mm\n{number if number % 20 < 8 else 0}\n")
    modules = [f"LoadModule {it}_module /usr/lib/apache2/modules/mod_{it}.so" for it in "mpm_event authz_core autoindex dir mime".split()]
    settings = [f"Listen 127.0.0.1:{port}", "ServerName localhost", f"DocumentRoot {root}", "Options Indexes", "IndexOptions FancyIndexing"]
    settings += ["PidFile pid", "ErrorLog log", "TypesConfig /etc/mime.types"]
    config = write_file("httpd.conf", "\n".join(modules + settings))
    server = Child("/usr/sbin/apache2", "-X", "-d", config.parent, "-f", config)

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    server.wait_for("Apache", listens)
    return f"http://127.0.0.1:{port}/", {f"http://127.0.0.1:{port}/{name}" for name in names}


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("start", [datasette, apache])
def test_a_crawl_has_every_row_and_file_and_no_warning(start):
    seed, wanted = start()
    job = Crawl(seed, "--per-host", 2, "--max-pages", 20_000, "--json")
    crawler = job.start().finish(0, 1700)
    summary = json.loads(crawler.stdout)
    assert wanted - {record["url"] for record in job.records() if record["status"] == 200} == set()
    assert (summary["end"], summary["shortfalls"], summary["not_followed"], summary["shells"]) == ("finished", [], [], 0)
    assert "warning" not in crawler.stderr
