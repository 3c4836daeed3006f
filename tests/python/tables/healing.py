"""A PostgreSQL table is made equal to the items, whatever has happened to either side."""

import pytest

from api.sharing import ask, one_node
from kit import Site, contains, json_response
from render.harness import LOCAL, QUICK
from tables.harness import FIELDS, HITS, Postgres, Spider, hits


def started(ids=(1, 2, 3, 4)):
    database, site = Postgres(), Site({"/": hits(ids)})
    spider = Spider(site.url(), HITS, options=["--only-changes", "--sink", database.url])
    spider.round()
    return database, site, spider


def test_a_restored_crawler():
    database, site, spider = started()
    restore = spider.backup()
    site.routes["/"] = hits([1, 2, 3, 9], 6)
    spider.round()
    restore()
    site.routes["/"] = hits([1, 2, 3, 4])
    assert not spider.round()
    contains(spider.stderr, "4 rows written, 1 deleted")
    assert database.table() == dict.fromkeys([1, 2, 3, 4], 5)
    assert int(database.sql("SELECT count(*) FROM pages")) == 3


def test_the_rows_of_other_crawls_and_of_the_owner_stay():
    database, _, first = started([1])
    second = Spider(Site({"/": hits([2])}).url(), HITS, options=["--only-changes", "--sink", database.url])
    for edit in ["SELECT", "SELECT", "DELETE FROM items_product WHERE id = 2", "INSERT INTO items_product (id, _id, _job) VALUES (3, 'a', 'mine')"]:
        database.sql(edit)
        assert not second.round() and not first.round()
        assert {1, 2} <= database.table().keys()
    assert 3 in database.table()


def test_a_later_sink_is_filled_and_an_equal_table_is_only_summed():
    database = Postgres("--fsync=off", "--shared_preload_libraries=pg_stat_statements")
    fields = {"day": {"json": "$.day", "type": "date"}, "tags": {"json": "$.tags[*]", "all": True}, "new": {"json": "$.new", "type": "boolean"}}
    site = Site({"/": json_response({"hits": [{"id": 1, "price": 0.1, "day": "2020-01-02", "tags": ["é", "\\"], "new": True}, {"id": 2}]})})
    spider = Spider(site.url(), {**HITS, "fields": FIELDS | fields})
    spider.round()
    spider.run("--sink", database.url)
    assert database.table() == {1: 0.1, 2: None}
    database.sql("CREATE EXTENSION pg_stat_statements; SELECT pg_stat_statements_reset()")
    assert not spider.round("--sink", database.url)
    assert database.sql("SELECT query FROM pg_stat_statements").count("sha256") == 1


@pytest.mark.parametrize(("kind", "value"), [("numeric(6, 1)", 6.3), ("text", "6.25"), ("varchar(2)", None), ("integer", None)])
def test_a_column_of_another_type_gets_its_value_or_an_error(kind, value):
    database, site, spider = started([1])
    database.sql(f"ALTER TABLE items_product ALTER price TYPE {kind}")
    site.routes["/"] = hits([1], 6.25)
    assert ("table_differs" in spider.round()) == (value is None)
    assert database.table()[1] in ([value] if value else [5, "5"])
    assert "repaired" not in spider.stderr


def test_a_value_outside_the_encoding_blocks_no_other():
    database, site = Postgres(), Site({"/": hits(["5€", "5£"])})
    database.sql("CREATE DATABASE postgres1 ENCODING LATIN1 LOCALE 'C' TEMPLATE template0")
    database.url += "1"
    assert "table_differs" in Spider(site.url(), {**HITS, "fields": {"id": {"json": "$.id"}}}).round("--sink", database.url)
    assert int(database.sql("SELECT count(*) FROM items_product")) == 1


def test_two_clusters_with_one_job_name_keep_each_others_rows():
    database, nodes = Postgres(), [one_node(), one_node()]
    for number, node in enumerate(nodes):
        rules = Spider(Site({"/": hits([number])}).url(), HITS).file
        ask(node, "job", "submit", "--name", "a", "--rules", rules, "--sink", database.url, *LOCAL, *QUICK, "--wait")
    ask(nodes[0], "job", "refresh", "a", "--wait")
    assert sorted(database.table()) == [0, 1]
