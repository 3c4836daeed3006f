"""What the tests of item tables share: a spider that runs in rounds, and a PostgreSQL server."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path
from urllib.parse import parse_qs

from kit import Site, cleanup, dolomedes, free_port, json_response, temporary_directory, wait_for, watched_group, write_file
from render.harness import Crawl, json_lines

FIELDS = {"id": {"json": "$.id", "type": "number"}, "price": {"json": "$.price", "type": "number"}}
HITS = {"name": "product", "each": {"json": "$.hits[*]"}, "fields": FIELDS, "key": ["id"]}
PAGED = {**HITS, "paginate": {"param": "page"}}


def page_number(request):
    return int(parse_qs(request.query).get("page", ["1"])[0])


def hits(ids, price=5, **more):
    return json_response({"hits": [{"id": it, "price": price} for it in ids], **more})


def listing(count=10, render=hits):
    """A site with its `ids` at `/`, two on a page. `broken` replaces pages by their number."""

    def answer(request):
        number = page_number(request)
        return site.broken.get(number) or render(site.ids[2 * number - 2 : 2 * number])

    site = Site({"/": answer})
    site.ids, site.broken = list(range(count)), {}
    return site


def prices(lines):
    table = {line["data"]["id"]: line["data"]["price"] for line in lines}
    assert len(table) == len(lines) or None in table
    if None in table:
        table[None] = sorted(str(line["data"]["price"]) for line in lines if line["data"]["id"] is None)
    return table


class Spider(Crawl):
    def __init__(self, start, *rules, options=("--only-changes",)):
        self.file = write_file("rules.yaml", "")
        self.set_rules(start, *rules)
        self.read = 0
        super().__init__("--rules", self.file, "--max-attempts", "1", *options)

    def set_rules(self, start, *rules):
        self.file.write_text(json.dumps({"follow-only": True, "start": start, "rules": rules}))

    def round(self, *more, how="--refresh"):
        """Runs to the end, and returns the kinds of its shortfalls, other than a budget that was meant to end it."""
        child = self.start("--strict", "--json", how, *more).finish(None)
        self.stderr = child.stderr
        assert child.stdout, child.stderr
        self.shortfalls = json.loads(child.stdout)["shortfalls"]
        faults = {it["kind"] for it in self.shortfalls} - {"budget_reached"}
        assert child.process.returncode in ([1, 3] if faults else [0]), child.stderr
        self.lines = self.items()[self.read :]
        self.read += len(self.lines)
        return faults

    def backup(self):
        """Returns a function that restores the state and the output."""
        copy = shutil.copytree(self.out.parent, temporary_directory() / "copy")

        def restore():
            shutil.rmtree(self.out.parent)
            shutil.copytree(copy, self.out.parent)

        return restore

    def changes(self):
        return sorted((line["change"], line.get("key", line["data"]).get("id")) for line in self.lines)

    def table(self):
        return prices(json_lines(dolomedes("items", self.out).finish().stdout))


class Postgres:
    PASSWORD = "hunter2"

    def __init__(self, *settings):
        self.directory = temporary_directory()
        self.programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
        # The server refuses to run as root.
        self.user = "postgres" if os.geteuid() == 0 else None
        if self.user:
            shutil.chown(self.directory, self.user)
        (self.directory / "password").write_text(self.PASSWORD)
        self.run(self.programs / "initdb", "-U", "crawler", "--pwfile=password", "-A", "scram-sha-256", "-E", "UTF8", "-N", "data")
        self.run(
            *"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=db".split(),
            *"-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE".split(),
            *"-keyout data/server.key -out data/server.crt".split(),
        )
        self.certificate = self.directory / "data/server.crt"
        self.port = free_port()
        self.url = f"postgres://crawler:{self.PASSWORD}@127.0.0.1:{self.port}/postgres"
        self.settings = settings or ["--fsync=off", "--ssl=on"]
        cleanup.callback(self.stop)
        self.start()

    def run(self, *command):
        subprocess.run(command, cwd=self.directory, user=self.user, check=True, capture_output=True)

    def start(self):
        command = [self.programs / "postgres", "-D", "data", "-h", "127.0.0.1", "-p", str(self.port), "-k", "", *self.settings]
        self.process = subprocess.Popen(
            command, cwd=self.directory, user=self.user, stderr=subprocess.DEVNULL, process_group=watched_group()
        )
        wait_for("PostgreSQL", lambda: subprocess.run([self.programs / "pg_isready", "-qd", self.url]).returncode == 0)

    def stop(self):
        """As in a crash."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()

    def sql(self, statement):
        return subprocess.check_output([self.programs / "psql", "-XAtc", statement, self.url], text=True)

    def backup(self):
        """Returns a function that restores the database."""
        dump = subprocess.check_output([self.programs / "pg_dump", "--clean", "--if-exists", self.url])
        return lambda: subprocess.run([self.programs / "psql", "-Xq", self.url], input=dump, check=True, capture_output=True)

    def rows(self, query):
        return json_lines(self.sql(f"SELECT to_json(r) FROM ({query}) r"))

    def table(self):
        return prices([{"data": row} for row in self.rows("SELECT id, price FROM items_product")])
