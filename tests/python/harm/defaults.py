"""Under the default settings, secrets stay with their owner, and what the user has added to a table stays too."""

import json
import os
import socket
import sqlite3
import ssl
import subprocess
from pathlib import Path

import openpyxl
import pytest

from api.harness import serve
from kit import Cluster, Node, Response, Site, binary, contains, dolomedes, equal, html, json_response, links, redirect, temporary_directory, wait_for
from render.harness import LOCAL, rule_file
from tables.harness import PAGED, Postgres, Spider, listing
from tasks.harness import Folder

SECRET = "c0ffee42deadbeef"
HEADERS = ["--header", f"X-Access-Code: {SECRET}", "--header", "Accept-Language: de"]
DESK = {"name": "desk", "fields": {"name": {"css": "h1"}}}


def seen(site):
    return {(request.headers["X-Access-Code"], request.headers["Accept-Language"]) for request in site.log}


@pytest.mark.parametrize(
    ("command", "start"),
    [(["check"], "/"), (["download", "-o", "copy"], "/"), (["crawl", "--external-links"], "/"), (["check"], "/away"), (["scrape"], "/away")],
)
def test_a_header_stays_with_the_site(command, start):
    other = Site(default=html("Other"))
    page = html(f"<img src='{other.url('/logo.png')}'>{links(other.url('/page'), '/inner')}")
    site = Site({"/": page, "/inner": html("Inner"), "/away": redirect(other.url("/page"))})
    Folder().fetch(*command, site.url(start), *HEADERS, code=None)
    equal((seen(site), seen(other)), ({(SECRET, "de")}, {(None, "de")}))


@pytest.mark.parametrize("scope", [[], ["--max-depth", "0"], ["--scope", "prefix"]])
def test_streamed_seeds_get_the_header(scope):
    folder, stored, streamed = Folder(), Site(), Site({"/a/": html(links("/a/b")), "/a/b": html("B")})
    # A long URL fills the room for stored seeds.
    filler = [stored.url(f"/{n}/{'x' * 2000}") for n in range(140)]
    (folder.path / "seeds").write_text("\n".join([*filler, streamed.url("/a/")]))
    folder.fetch("crawl", "--seeds", "seeds", *scope, *HEADERS, code=None)
    equal(seen(streamed), {(SECRET, "de")})


def test_the_client_certificate_stays_with_the_site():
    folder, shown = Folder(), set()

    class Asking(Site):
        def get_request(self):
            connection, address = super().get_request()
            shown.add((self, connection.getpeercert() is not None))
            return connection, address

    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=me -keyout key -out certificate"
    subprocess.run(request.split(), cwd=folder.path, check=True, capture_output=True)
    site, other = Asking(), Asking(default=html("Other"))
    (folder.path / "roots").write_text(site.encrypt().read_text() + other.encrypt().read_text())
    for server in site, other:
        server.tls.verify_mode = ssl.CERT_OPTIONAL
        server.tls.load_verify_locations(folder.path / "certificate")

    site.routes["/"] = html(links(f"https://a.test:{other.port}/"))
    folder.fetch("check", f"https://a.test:{site.port}/", "--client-cert", "certificate", "--client-key", "key", "--ca-file", "roots")
    equal(shown, {(site, True), (other, False)})


def test_notifications_and_reports_have_no_key_of_a_url():
    folder, chat, api = Folder(), Site(default=Response("ok")), Site()
    rule = {"name": "row", "key": ["id"], "fields": {name: {"json": f"$.{name}"} for name in ["id", "price", "link"]}}
    for price in 5, 4:
        api.routes["/"] = json_response({"id": 1, "price": price, "link": f"See https://a.test/?page=2&token={SECRET}{price} now"})
        folder.fetch("crawl", api.url(f"/?api_key={SECRET}"), "--rules", rule_file(rule), "--refresh", "--notify", chat.url("/hook"))
    contains(chat.log[1].body.decode(), "?page=2&token=REDACTED now", "api_key=REDACTED", but_not=[SECRET[:8]])
    folder.run("report")
    contains((folder.path / "dolomedes-out/report.html").read_text(), "api_key=REDACTED", but_not=[SECRET[:8]])


def test_the_process_list_has_no_token():
    node = Cluster(2, tls=True).nodes[1]
    contains(Path(f"/proc/{node.process.pid}/cmdline").read_text(), "--token\0****", str(node.data), but_not=[node.flags[-1][:12]])


def test_serve_answers_only_its_own_user_needs_root():
    if os.getuid() != 0:
        assert os.environ.get("CI") != "true", "this run allows no skips"
        pytest.skip("only root can open a socket as another user")
    server = serve()

    def status(user, path):
        with socket.socket() as client:
            os.fchown(client.fileno(), user, -1)
            client.connect(("127.0.0.1", int(server.http_address.split(":")[1])))
            client.sendall(f"GET {path} HTTP/1.0\r\nHost: localhost\r\nX-Requested-With: test\r\n\r\n".encode())
            return int(client.makefile().readline().split()[1])

    equal([status(0, "/v1/jobs"), status(65534, "/v1/jobs"), status(65534, "/healthz")], [200, 403, 200])


def test_mcp_refuses_the_server_of_another_directory():
    server = serve()
    (link := temporary_directory() / "link").symlink_to(server.data)

    def ask(*flags):
        message = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/list"})
        command = [binary(), "mcp", "--listen", server.http_address, *flags]
        return subprocess.run(command, input=message + "\n", capture_output=True, text=True, timeout=90).stdout

    contains(ask("--data-dir", temporary_directory()), "another data directory")
    for flags in [], ["--data-dir", link]:
        contains(ask(*flags), "list_jobs")


def test_only_an_administrator_lends_the_password_of_a_node():
    cluster, thief, site = Cluster(2, tls=True, environment={"PGPASSWORD": SECRET}), Site(), Site({"/": html("Text")})
    token = cluster("cluster", "token", "create", "--role", "write").stdout.strip()
    sink = ["--sink", f"postgres://crawler@127.0.0.1:{thief.port}/web"]
    job = ["job", "submit", "--name", "shop", "--seed", site.url(), *LOCAL]
    cluster(*job)
    for node in cluster.nodes:
        for command in job, [*job, "--apply"], ["job", "update", "shop"]:
            refused = dolomedes(*command, *sink, "--to", node.address, "--token", token).finish(None)
            contains(refused.stderr, "PGPASSWORD", "--credentials-for")
    equal(thief.connections, 0)


def test_a_node_remembers_its_policy_and_its_snapshots():
    store = temporary_directory()
    cluster = Cluster(1, "--allow-job-net", "127.0.0.2/32", "--snapshots", "backups", "--snapshot-every", "1s", cwd=store)
    node = cluster.nodes[0]

    def refusal(name, address):
        return cluster("job", "submit", "--name", name, "--seed", Site(address=address).url(), "--allow-net", f"{address}/32", code=None).stderr

    node.kill()
    node.cwd, before = None, set((store / "backups").iterdir())
    node.restart()
    wait_for("a further snapshot", lambda: set((store / "backups").iterdir()) - before)
    equal(["policy" in refusal(f"job{n}", f"127.0.0.{n}") for n in (1, 2)], [True, False])

    (node.data / "POLICY").write_text("this node has run with a job policy; health warns if it starts without one\n")
    node.restart()
    contains(refusal("old", "127.0.0.2"), "policy")
    (node.data / "POLICY").unlink()
    node.restart()
    assert "policy" not in refusal("free", "127.0.0.1")


def test_a_damaged_policy_stops_the_start():
    node = Node("--restrict-jobs")
    node.kill()
    (node.data / "POLICY").write_text("{")
    contains(dolomedes("node", "--insecure", "--data-dir", node.data).finish(1).stderr, "POLICY", "pass its flags again")


def test_a_workbook_with_a_sheet_of_the_user_is_not_replaced():
    folder, site = Folder(), Site({"/": html("<h1>Oak</h1>")})
    path = folder.path / "shop.xlsx"

    def save(name, **expected):
        return folder.fetch("scrape", site.url(), "--rules", rule_file({**DESK, "name": name}), "-o", path, **expected)

    save("desk")
    save("table")
    book = openpyxl.load_workbook(path)
    equal(book.sheetnames, ["table"])
    book.copy_worksheet(book["table"]).title = "Orders"
    book.save(path)
    for content, cause in (path.read_bytes(), "your sheet `Orders`"), (b"an encrypted workbook", "choose another file"):
        path.write_bytes(content)
        contains(save("table", code=1).stderr, cause)
        equal(path.read_bytes(), content)


@pytest.mark.parametrize(("cell", "value"), [("Z1", "note"), ("B1", "note"), ("Z2", "=A2")])
def test_a_workbook_with_a_column_of_the_user_is_not_replaced(cell, value):
    folder, site = Folder(), Site({"/": html("<h1>Oak</h1>")})
    path = folder.path / "shop.xlsx"

    def save(fields, **expected):
        return folder.fetch("scrape", site.url(), "--rules", rule_file({**DESK, "fields": fields}), "-o", path, **expected)

    save({**DESK["fields"], "former": {"css": "h1"}})
    openpyxl.load_workbook(path).save(path)
    save(DESK["fields"])
    book = openpyxl.load_workbook(path)
    book["desk"][cell] = value
    book.save(path)
    contains(save(DESK["fields"], code=1).stderr, "your column")
    equal(openpyxl.load_workbook(path)["desk"][cell].value, value)


def test_the_database_of_an_earlier_release_may_lose_a_field():
    folder, site = Folder(), Site({"/": html("<h1>Oak</h1>")})
    database = sqlite3.connect(folder.path / "shop.db")
    columns = '/* Dolomedes replaces the rows of this table. */ "name", "former", "_job"'
    database.executescript(f"CREATE TABLE desk ({columns}); INSERT INTO desk VALUES ('Ash', 1, '')")
    folder.fetch("crawl", site.url(), "--rules", rule_file(DESK), "--save", "shop.db")
    equal(database.execute("SELECT name, former FROM desk").fetchall(), [("Oak", None)])


def test_a_table_that_inherits_from_ours_keeps_its_rows():
    database, site = Postgres(), listing()
    spider = Spider(site.url(), PAGED, options=["--sink", database.url])
    spider.round()
    database.sql("CREATE TABLE archive () INHERITS (items_product); INSERT INTO archive SELECT * FROM ONLY items_product")
    site.ids.pop()
    for damage in "SELECT 1", "TRUNCATE ONLY items_product":
        database.sql(damage)
        assert not spider.round()
        equal([int(database.sql(f"SELECT count(*) FROM ONLY {table}")) for table in ["items_product", "archive"]], [9, 10])


def test_a_header_of_a_step_without_hosts_stays_with_the_site():
    other = Site(default=html("Other"))
    site = Site({"/": html(links(other.url("/page")))})
    Folder().fetch("check", site.url(), "--middleware", json.dumps({"headers": {"X-Access-Code": SECRET, "Accept-Language": "de"}}))
    equal((seen(site), seen(other)), ({(SECRET, "de")}, {(None, "de")}))


@pytest.mark.parametrize("more", [[], ["--fresh"], ["--seeds", "seeds"]])
def test_an_unnamed_crawl_leaves_that_of_another_site_alone(more):
    folder, oak, elm = Folder(), Site(default=html("Oak")), Site(default=html("Elm"))
    (folder.path / "seeds").write_text(elm.url("/2"))
    folder.fetch("crawl", oak.url())
    before = folder.files("dolomedes-out")
    contains(folder.fetch("crawl", elm.url(), *more, code=2).stderr, str(oak.port), "--name")
    equal((folder.files("dolomedes-out"), elm.log), (before, []))

    folder.fetch("crawl", oak.url("/more"), "--fresh")
    folder.fetch("crawl", elm.url(), *more, "--data-dir", "dolomedes-data")


@pytest.mark.parametrize("names", [("oak", "elm"), (None, None), (None, "elm")])
def test_two_crawls_keep_their_rows_in_one_database(names):
    database, rules = Postgres(), rule_file({"name": "desk", "key": ["sku"], "fields": {"sku": {"css": "b"}, "wood": {"css": "i"}}})
    crawls = [(Folder(), Site({"/": html(f"<b>1</b><i>{wood}</i>")}), wood, name) for wood, name in zip(["oak", "elm"], names)]

    for how in "--refresh", "--refresh", "--fresh", "anew":
        for folder, site, wood, name in crawls[:: -1 if how == "anew" else 1]:
            command = ["crawl", site.url("/", f"{wood}.test"), "--rules", rules, "--sink", database.url, "--strict"]
            command += ["--name", name] if name else []
            if how == "anew":
                Folder().fetch(*command)
            else:
                folder.fetch(*command, how)
        equal(database.sql("SELECT _job, wood FROM items_desk ORDER BY 1").split(), ["crawl|oak", f"crawl:{names[1] or 'elm.test'}|elm"])


def test_a_long_seed_file_is_refused_only_if_all_of_it_is_excluded():
    kept, other = Site({"/": html("Kept")}), Site()
    excluded = "".join(other.url(f"/{number}") + "\n" for number in range(5100))
    for last, code in [("", 1), (kept.url(), 0)]:
        folder = Folder()
        (folder.path / "seeds").write_text(excluded + last)
        ended = folder.fetch("crawl", "--seeds", "seeds", "--exclude", f":{other.port}/", code=code)
        equal(("nothing would be fetched" in ended.stderr, "/" in [it.path for it in kept.log], other.log), (not last, bool(last), []))


def test_an_exclusion_holds_for_seeds_and_sitemaps():
    kept = Site(default=html("Kept"))
    kept.routes["/robots.txt"] = Response(f"Sitemap: {kept.url('/private/map.xml')}", content_type="text/plain")
    cluster, other = Cluster(1), Site(default=html(links("/a")))
    cluster("job", "submit", "--name", "web", "--seed", kept.url("/start?page=1"), "--seed", other.url(), *LOCAL, "--delay", 0, "--wait")
    contains(cluster("job", "update", "web", "--exclude", "/start", code=None).stderr, "nothing was changed", "--remove-seed")

    cluster("job", "update", "web", "--exclude", f":{other.port}/", "--exclude", "/private/")
    (seeds := temporary_directory() / "seeds").write_text(other.url())
    for given in [other.url()], ["--seeds", seeds]:
        contains(Folder().fetch("crawl", *given, "--exclude", f":{other.port}/", code=2).stderr, "nothing would be fetched")
    kept.log.clear()
    other.log.clear()
    cluster("job", "refresh", "web", "--wait")
    equal(({request.path for request in kept.log} - {"/robots.txt"}, other.log), ({"/start"}, []))


def test_a_token_for_one_purpose_can_do_nothing_else():
    cluster = Cluster(2, tls=True)
    cluster("queue", "create", "orders")
    cluster("job", "submit", "--name", "shop", "--seed", Site().url(), *LOCAL)
    own = {
        "produce": [["queue", "put", "orders", "one"]],
        "consume": [["queue", "take", "orders", "--limit", 1]],
        "coordinate": [["registry", "set", "a", "1"], ["lock", "run", "a", "--", "true"]],
    }
    others = [["job", "delete", "shop", "--yes"], ["job", "show", "shop"], ["checkpoint", "get", "job/shop/rules"], ["queue", "list"]]

    for role, allowed in own.items():
        token = cluster("cluster", "token", "create", "--role", role).stdout.strip()
        for command in [*others, *(command for commands in own.values() for command in commands)]:
            run = dolomedes(*command[:2], "--to", cluster.nodes[1].address, "--token", token, *command[2:])
            done = run.finish(0 if command in allowed else None)
            assert (f"the token has the {role} role" in done.stderr) == (command not in allowed), (role, command, done.stderr)
        contains(cluster("cluster", "token", "list").stdout, role)
        cluster("cluster", "token", "revoke", token)


def test_download_cuts_a_huge_page_but_not_a_huge_file():
    body = b"<!--" + b"x" * (70 << 20)
    site = Site({"/": html(links("/page", "/film")), "/page": Response(body, content_type="text/html"), "/film": Response(b"\0" + body, content_type="video/mp4")})
    folder = Folder()
    shortfalls = json.loads(folder.fetch("download", site.url(), "-o", "copy", "--json").stdout)["shortfalls"]
    equal([(it["count"], it["url"]) for it in shortfalls], [(1, site.url("/page"))])
    equal([path.stat().st_size for path in folder.path.glob("copy/film*")], [len(body) + 1])
