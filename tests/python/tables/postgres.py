"""`--sink postgres://`, against a real server."""

import shutil

from api.sharing import ask, one_node
from kit import Site, contains, json_response, output_of, temporary_directory, wait_for, write_file
from render.harness import LOCAL, QUICK, json_lines
from tables.harness import FIELDS, HITS, PAGED, Postgres, Spider, hits, listing, prices


def test_values_and_names_stay_data():
    database, text = Postgres(), "a'\"\\N\t\n{,} é\\."
    names = ['x"; DROP TABLE pages; --', "xmin", "é" * 40 + "1", "é" * 40 + "2"]
    fields = {name: {"json": "$.text", "trim": False} for name in names} | FIELDS
    fields |= {"tags": {"json": "$.tags[*]", "all": True, "trim": False}, "day": {"json": "$.day", "type": "date"}}
    site = Site({"/": json_response({"hits": [{"id": 1, "text": text, "tags": [text, "NULL", "a\0"], "day": "2020-01-02"}]})})
    assert not Spider(site.url(), {**HITS, "fields": fields}).round("--sink", database.url)
    (row,) = database.rows("SELECT *, day = '2020-01-02T00:00Z' AS is_day FROM items_product")
    assert list(row.values())[:7] == [text] * 4 + [1, None, [text, "NULL", "a\ufffd"]]
    assert row["is_day"] and row["_data"]["tags"][2] == "a\0"


def test_a_table_follows_the_site_and_the_rules():
    database, site = Postgres(), listing()
    spider = Spider(site.url(), PAGED, options=["--sink", database.url])
    spider.round()
    database.sql("ALTER TABLE items_product ADD note text; UPDATE items_product SET note = 'mine'")
    site.ids.pop()
    spider.set_rules(site.url(), {**PAGED, "fields": {**FIELDS, "price": {"json": "$.price"}, "cost": FIELDS["price"]}})
    assert not spider.round()
    expected = [{"id": it, "price": None, "price__string": "5", "cost": 5, "note": "mine"} for it in site.ids]
    assert database.rows(f"SELECT {', '.join(expected[0])} FROM items_product ORDER BY id") == expected
    assert int(database.sql("SELECT count(*) FROM pages")) == len(spider.records())
    database.sql("TRUNCATE items_product")
    assert not spider.round() and len(database.table()) == 9
    spider.round(how="--fresh")
    contains(spider.stderr, "has rows of an earlier run")


def test_a_bad_row_is_set_aside():
    database, site = Postgres(), listing()
    spider = Spider(site.url(), PAGED, options=["--only-changes", "--sink", database.url])
    spider.round()
    database.sql("ALTER TABLE items_product ADD CHECK (id < 100), ADD UNIQUE (id)")
    database.sql("CREATE TABLE orders (id float REFERENCES items_product (id)); INSERT INTO orders VALUES (0)")
    site.ids[:2] = [50, 100, 51]
    assert spider.round() == {"sink_rejected", "table_differs"} and sorted(database.table()) == [0, *range(2, 10), 50, 51]
    rejected = [line["record"]["change"] for file in spider.out.glob("rejected/*") for line in json_lines(file.read_text())]
    assert rejected == ["gone"]
    assert spider.round() == {"table_differs"}
    database.sql("DROP TABLE orders; ALTER TABLE items_product DROP CONSTRAINT items_product_id_check")
    assert not spider.round() and sorted(database.table()) == sorted(site.ids)
    contains(spider.stderr, "in earlier runs", but_not=["warning"])


def test_a_job_with_rejected_rows_does_not_expire():
    database, site, node = Postgres(), listing(), one_node()
    rules = Spider(site.url(), PAGED).file
    ask(node, "job", "submit", "--name", "a", "--rules", rules, "--sink", database.url, *LOCAL, *QUICK, "--wait")
    database.sql("ALTER TABLE items_product ADD CHECK (id < 100)")
    site.ids[0] = 100
    ask(node, "job", "refresh", "a", "--wait")
    ask(node, "job", "update", "a", "--expire-after", "1s")
    [problem] = wait_for("the warning", lambda: [it for it in ask(node, "job", "show", "a")["problems"] if it["kind"] == "schedule"])
    contains(problem["cause"], "a sink has rejected records")
    assert 100 in prices(json_lines(output_of("job", "items", "a", *node.target())))


def test_an_outage_is_bridged_and_a_repeated_batch_is_recognised():
    database, site = Postgres(), Site({"/": hits([1, 2])})
    spider = Spider(site.url(), HITS, options=["--only-changes", "--sink", database.url])
    spider.round()
    database.stop()
    site.routes["/"] = hits([2, 3], 6)
    child = spider.start("--refresh")
    child.wait_for("the warning", lambda: "retrying" in child.stderr and len(spider.items()) == 5)
    child.kill()
    database.start()
    data = spider.out.with_name("data")
    shutil.copytree(data, data.with_name("copy"))
    spider.run()
    shutil.rmtree(data)
    data.with_name("copy").rename(data)
    spider.run()
    assert database.table() == {2: 6, 3: 6} and int(database.sql("SELECT count(*) FROM pages")) == 2
    assert not list(spider.out.glob("rejected/*"))


def test_mistakes_are_reported_before_any_request(monkeypatch):
    database, site = Postgres(), listing()
    database.sql("CREATE TABLE my_pages (title text)")
    secure = database.url.replace(f":{database.PASSWORD}", "") + "?sslmode=verify-full"
    monkeypatch.setenv("PGPASSWORD", database.PASSWORD)
    spider = Spider(site.url(), PAGED)
    for url, words in [(database.url.replace("@", "x@"), "login failed"), (secure, "--ca-file"), (database.url + "?prefix=my_", "no column")]:
        contains(spider.start("--sink", url).finish(1).stderr, words, but_not=[database.PASSWORD])
    assert not site.log
    assert not spider.round("--sink", secure, "--ca-file", database.certificate) and len(database.table()) == 10


def test_a_password_is_found_as_psql_finds_it():
    sockets = temporary_directory()
    sockets.chmod(0o777)
    database, site = Postgres("--fsync=off", "-k", sockets), listing()
    database.sql("CREATE ROLE plus LOGIN SUPERUSER PASSWORD 'a+b c'")
    passwords = write_file("passwords", f"/elsewhere:*:*:plus:wrong\n{sockets}:*:*:plus:a+b c\n")
    address = f"postgres://plus@{str(sockets).replace('/', '%2F')}:{database.port}/postgres"
    for prefix, parameter in ("a", "password=a+b%20c"), ("b", f"passfile={passwords}"):
        assert not Spider(site.url(), PAGED).round("--sink", f"{address}?prefix={prefix}_&{parameter}")
        assert int(database.sql(f"SELECT count(*) FROM {prefix}_items_product")) == 10
