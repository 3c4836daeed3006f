"""The changes of all rounds, through each interface."""

import csv

import pyarrow.parquet
import pytest

import dolomedes
from kit import Child, binary, contains, equal, temporary_directory
from render.harness import json_lines
from tables.harness import Postgres
from tables.market import InCluster, Market, OnLaptop, Reader, Shop

USERS = pytest.mark.parametrize("kind", [OnLaptop, InCluster])


def two_shops():
    shops = [Shop("oak", 4), Shop("elm", 12, has_pages=False)]
    return Market(*shops), *shops


def brief(changes):
    return [(it["round"], it["change"], it["data"]["name"], it["data"]["price"]) for it in changes]


def four_nights(user, oak, elm):
    """The second round of `oak` is held. Returns the tables after each."""
    tables = []
    for night in range(4):
        oak.prices["S1"] = 10 + night
        oak.classes["price"] = "amount" if night == 1 else "price"
        if night == 1:
            del elm.prices["S2"]
            elm.prices |= {"S9": 1, "S3": 2, "N": 3}
        user.night(code=3 if night == 1 else 0)
        tables.append(user.tables())
    return tables


@USERS
def test_the_history_has_every_published_change(kind):
    market, oak, elm = two_shops()
    database, out = Postgres(), temporary_directory()
    user = kind(market, "--sink", f"{database.url}?history=true")
    tables = four_nights(user, oak, elm)

    changes = user.changes("--all")
    later = [(2, "changed", "elm S3", 2), (2, "changed", "elm S9", 1), (2, "new", "elm N", 3), (2, "gone", "elm S2", 114)]
    later += [(3, "changed", "oak S1", 12), (4, "changed", "oak S1", 13)]
    equal((brief(changes[16:]), {(it["round"], it["change"]) for it in changes[:16]}), (later, {(1, "new")}))
    times = sorted({it["published_at"] for it in changes})
    equal([user.tables("--at", time) for time in times], tables)
    contains(user("items", "--at", "2020-01-01", code=1).stderr, "begins with round 1")

    for flags, expected in [
        ([], later[5:]),
        (["--round", 2], later[:4]),
        (["--since", times[2]], later[4:]),
        (["--since", times[1], "--until", times[2], "--site", market.url("/", "oak.test")], later[4:5]),
        (["--since", times[1], "--field", "name"], later[2:4]),
        (["--cursor", changes[16]["cursor"]], later[1:]),
        (["--all", "--rule", "other"], []),
    ]:
        equal(brief(user.changes(*flags)), expected)

    for item in changes[-1]["id"], changes[-1]["url"]:
        history = json_lines(user("history", item, "--json").stdout)
        equal([(it["round"], it["fields"].get("price")) for it in history], [(1, None), (3, {"old": 10, "new": 12}), (4, {"old": 12, "new": 13})])
    contains(user("history", changes[-1]["url"]).stdout, "round 3, published at", "price: 10 -> 12")
    contains(user("history", "abc", code=1).stderr, "no item")

    for name in "all.csv", "all.parquet":
        user("changes", "--all", "-o", out / name)
    with open(out / "all.csv", encoding="utf-8-sig") as file:
        rows = list(csv.DictReader(file))
    equal(rows[-1]["_old"], '{"price":12}')
    stored = database.rows("SELECT _round, _change, _data->>'name' AS name, (_data->>'price')::float AS price FROM history")
    for table in rows, pyarrow.parquet.read_table(out / "all.parquet").to_pylist(), stored:
        equal(sorted((int(float(it["_round"])), it["_change"], it["name"], float(it["price"])) for it in table), sorted(brief(changes)))

    user("changes", "--rule", "other", "-o", out / "none.csv")
    equal(next(csv.reader((out / "none.csv").read_text("utf-8-sig").splitlines())), [name for name in rows[0] if name.startswith("_")])
    for flags, warning in (["--site", "a.test"], "no site `a.test`"), (["--field", "prize"], "field `prize`"), (["--round", 9], "is 4"):
        contains(user("changes", *flags).stderr, warning)

    database.sql("DROP TABLE history")
    user.night()
    equal(int(database.sql("SELECT count(*) FROM history")), len(changes))


@USERS
def test_a_cursor_that_retention_has_passed_is_refused(kind):
    market, oak, _ = two_shops()
    user, reader = kind(market, "--keep", 1), Reader()
    cursor_file = temporary_directory() / "cursor"
    user.night()
    reader.read(user)
    equal(len(user.changes("--cursor-file", cursor_file)), 16)

    for price in 1, 2, 2, 2:
        is_new, oak.prices["S1"] = oak.prices["S1"] != price, price
        user.night()
        equal([it["data"]["price"] for it in user.changes("--cursor-file", cursor_file)], [price] * is_new)
    contains(user("changes", "--cursor", reader.cursor, code=1).stderr, "no longer kept")
    contains(user("changes", "--round", 2, code=1).stderr, "begins with round 4")

    reader = Reader()
    reader.read(user)
    equal(reader.tables(user), user.truth())
    cursor_file.write_text("my notes")
    contains(user("changes", "--cursor-file", cursor_file, code=1).stderr, "holds no cursor")


def test_a_history_goes_on_under_another_id_and_a_hold_is_told():
    market, oak, _ = two_shops()
    user = OnLaptop(market)
    for key, oak.prices["S1"] in (["sku"], 1), (["name"], 2), (["sku", "name"], 3):
        user.edit(key=key)
        user.night()
    ids = [it["id"] for it in user.changes("--all") if it["data"]["name"] == "oak S1"]
    for item in ids:
        equal([(it["id"], it["data"]["price"]) for it in json_lines(user("history", item, "--json").stdout)], list(zip(ids, [1, 2, 3], strict=True)))

    oak.classes["price"] = "amount"
    user.night(code=3)
    contains(user("changes").stderr, "no change", "1 site", "held back")


def test_a_cursor_from_before_fresh_is_refused():
    market, *_ = two_shops()
    user = OnLaptop(market, again="--fresh")
    user.night()
    cursor = user.changes("--all")[-1]["cursor"]
    user.night()
    contains(user("changes", "--cursor", cursor, code=1).stderr, "--fresh")


@pytest.mark.parametrize(("kind", "options"), [(OnLaptop, {}), (InCluster, {"nodes": 3})])
def test_a_follower_stays_through_rounds_and_failovers(kind, options):
    market, oak, _ = two_shops()
    user = kind(market, "--only-changes", **options)
    user.night()
    follower = user.follow("--all")
    for night in range(3):
        # A node comes back at another port, so one has to stay where the follower knows it.
        if options and night < 2:
            user.cluster.nodes[night].restart()
        oak.prices["S1"] = 50 + night
        user.night()
        follower.wait_for("the change", lambda count=17 + night: follower.stdout.count("\n") >= count)

    reader = Reader()
    for change in json_lines(follower.stdout):
        reader.apply(change)
    equal(reader.tables(user), user.truth())


def test_a_crawl_without_end_has_changes_too():
    market, oak, _ = two_shops()
    user, reader = OnLaptop(market, "--every", "1s"), Reader()
    crawl = user.start(again=False)
    crawl.wait_for("the output", lambda: (user.home / "shops/items.jsonl").exists())
    for oak.prices["S1"] in 50, 60, 70:
        crawl.wait_for("the price", lambda: reader.read(user) and reader.tables(user) == user.truth())


def test_the_api_and_python_give_the_same_changes():
    market, oak, elm = two_shops()
    user = InCluster(market, "--shards", 2)
    four_nights(user, oak, elm)
    node, changes = user.cluster.nodes[0], user.changes("--all")

    cursor, seen = "", []
    while len(seen) < len(changes):
        *lines, last = json_lines(node.call("GET", f"/v1/jobs/shops/changes?limit=5&cursor={cursor}").text)
        cursor, seen = last["cursor"], seen + [line["data"] | {"cursor": line["cursor"]} for line in lines]
    equal((seen, last["end"]), (changes, {"more": False, "problems": []}))
    for query, status in ("shops/changes?cursor=1-1", 400), ("shops/changes?since=soon", 400), ("other/changes", 404):
        equal(node.call("GET", f"/v1/jobs/{query}").status, status)

    job = dolomedes.Cluster(node.url).job("shops")
    equal([change.cursor for change in job.changes(changes[3]["cursor"])], [change["cursor"] for change in changes[4:]])
    equal([change.data["price"] for change in job.history(changes[-1]["id"])], [10, 12, 13])
    following = job.changes(cursor, follow=True)
    oak.prices["S1"] = 14
    job.refresh()
    equal(next(following).fields, {"price": {"old": 13, "new": 14}})

    out = temporary_directory()
    user("wait")
    user("export", "--out", out)
    equal(json_lines(Child(binary(), "changes", out, "--all", "--json").finish().stdout), user.changes("--all"))
