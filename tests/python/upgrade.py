"""Data written by the releases of cluster versions 4 to 6 opens and continues. `tests/fixtures/make.py` says what it holds.

The tests of earlier releases are in `tests/tests/suite/upgrade.rs`.
"""

import csv
import json
import subprocess
import sys
from collections import Counter
from itertools import chain
from pathlib import Path
from types import SimpleNamespace

import fixture_spellings
import pyarrow.parquet
import pytest
from fixture_shop import FIRST_EDITION, SECOND_EDITION, URL, open_shop

from kit import Child, Node, dolomedes
from render.harness import json_lines
from results.harness import ShopCluster, content

ROOT = Path(__file__).parents[2]
CHANGES = dict.fromkeys("adeh", "unchanged") | dict.fromkeys("bf", "changed") | {"i": "new"}
GONE = ["c", "g"]
# A round over the second edition. Each 304 needs a validator that the release has stored.
BEFORE_THE_KILL = [("/", 200), ("/p/a", 304), ("/p/b", 200), ("/p/c", 404), ("/p/d", 304)]
AFTER_THE_KILL = [("/p/e", 304), ("/p/f", 200), ("/p/g", 404), ("/p/h", 304), ("/p/i", 200)]
# In a cluster, another node confirms the deletions.
SECOND_READING = [("/", 200), ("/p/c", 404), ("/p/g", 404)]


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def shop():
    with open_shop(SECOND_EDITION) as shop:
        yield shop


@pytest.fixture(params=[6, 4, 5])
def version(request):
    return request.param


def unpack(version, name):
    subprocess.run(["tar", "-xmf", ROOT / f"tests/fixtures/version-{version}" / name], check=True)


def lines(path):
    return json_lines(Path(path).read_text())


def assert_items_follow_the_shop(out, rule):
    current = json_lines(dolomedes("items", "--rule", rule, out).finish().stdout)
    assert sorted((item["data"]["sku"], item["data"]["price"]) for item in current) == sorted(SECOND_EDITION.items())
    items = [item for item in lines(out / "items.jsonl") if item["rule"] == rule]
    skus = FIRST_EDITION | SECOND_EDITION
    assert len({item["id"] for item in items}) == len(skus), "each item keeps its id"
    # The items of a job's first round have no `change`.
    changes = [(item["data"]["sku"], item.get("change", "new")) for item in items if item.get("change") != "unchanged"]
    assert sorted(changes) == sorted([*((sku, "new") for sku in skus), ("b", "changed"), ("f", "changed")])
    assert sorted(item["key"]["sku"] for item in lines(out / "gone.jsonl") if item["rule"] == rule) == GONE


def assert_two_rounds(out, repeated=()):
    first = [(URL, 200), *((f"{URL}p/{sku}", 200) for sku in FIRST_EDITION)]
    second = [(URL + path[1:], status) for path, status in [*BEFORE_THE_KILL, *AFTER_THE_KILL, *repeated]]
    assert sorted((page["url"], page["status"]) for page in lines(out / "pages.jsonl")) == sorted(first + second)
    for rule in ("offer", "product"):
        assert_items_follow_the_shop(out, rule)


def test_a_killed_recrawl_finishes_its_round(shop, version):
    unpack(version, "crawl.tar.gz")
    out = Path("out")
    assert len(lines(out / "pages.jsonl")) < 1 + len(FIRST_EDITION) + len(BEFORE_THE_KILL), "some records must be in the spool only"
    flags = ["--refresh", "--rules", "rules.yaml", "--warc", "--sink", "csv", "--sink", "parquet?interval=1s", "--strict"]
    dolomedes("crawl", URL, *shop.flags(), *flags, "--data-dir", "data", "--out", out).finish()
    assert sorted(shop.visits) == AFTER_THE_KILL
    assert_two_rounds(out)

    urls = Counter(page["url"] for page in lines(out / "pages.jsonl"))
    assert Counter(row["url"] for row in csv.DictReader((out / "csv/pages.csv").read_text("utf-8-sig").splitlines())) == urls
    files = (out / "parquet/items/offer").rglob("*.parquet")
    offers = [row for file in files for row in pyarrow.parquet.ParquetFile(file).read().to_pylist()]
    assert Counter((row["sku"], row["price"]) for row in offers) == Counter([*FIRST_EDITION.items(), *SECOND_EDITION.items()])


def test_a_killed_spider_yields_each_item_of_its_round_once(shop, version, monkeypatch):
    unpack(version, "spider.tar.gz")
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "node/python"))
    items = json_lines(Child(sys.executable, "spider.py", shop.proxy).finish().stdout)
    # The listing is not read again, so the callback and the carried prices come from the stored requests.
    assert sorted(shop.visits) == [("/p/f", 200), ("/p/h", 200), ("/p/i", 200)]
    items.sort(key=lambda item: item["data"]["sku"])
    assert [item["data"] for item in items] == [{"sku": sku, "price": n, "offered": n} for sku, n in SECOND_EDITION.items()]
    assert {item["data"]["sku"]: item["change"] for item in items} == CHANGES
    assert_items_follow_the_shop(Path("out"), "product")


def assert_job_is_as_released(cluster):
    job, expected = cluster.json("job", "show", "shop"), json.loads(Path("expected/job.json").read_text())
    for key in ("state", "seeds", "done", "ready", "created_at", "started_at", "ended_at"):
        assert job[key] == expected[key], key
    assert job["options"].items() >= expected["options"].items()
    assert content(cluster.export()) == content(SimpleNamespace(out=Path("expected/out")))


def assert_two_good_copies(cluster):
    parts = cluster.json("job", "copies", "shop", "--verify")["parts"]
    assert {len(part["nodes"]) for part in parts} == {2}


def assert_job_continues(cluster, shop):
    cluster("job", "update", "shop", "--proxy", shop.proxy)
    cluster("job", "resume", "shop")
    cluster("job", "wait", "shop")
    assert shop.visits == []
    job = cluster.json("job", "refresh", "shop", "--wait", "--strict")
    assert "-02-29T05:30:00" in job["next_round_at"], "06:30 in Berlin, on the next leap day"
    assert sorted(shop.visits) == sorted(BEFORE_THE_KILL + AFTER_THE_KILL + SECOND_READING)
    assert_two_rounds(cluster.export().out, SECOND_READING)
    assert_two_good_copies(cluster)


def assert_pruned_job_continues(cluster, shop):
    cluster("job", "export", "pruned", "--out", "pruned")
    assert content(SimpleNamespace(out=Path("pruned"))) == content(SimpleNamespace(out=Path("expected/pruned")))
    cluster("job", "copies", "pruned", "--verify")

    cluster("job", "update", "pruned", "--proxy", shop.proxy)
    cluster("job", "refresh", "pruned", "--wait", "--strict")
    items = json_lines(cluster("job", "items", "pruned", "--rule", "product").stdout)
    assert sorted((item["data"]["sku"], item["data"]["price"]) for item in items) == sorted(SECOND_EDITION.items())


def test_a_scheduled_job_keeps_its_times_and_copies(shop, version):
    unpack(version, "cluster.tar.gz")
    cluster = ShopCluster(1, data=Path("first"))
    cluster.nodes.append(Node("--join", cluster.nodes[0].address, data=Path("second")))
    assert_two_good_copies(cluster)
    assert_job_is_as_released(cluster)
    assert_job_continues(cluster, shop)
    if version >= 5:
        assert_pruned_job_continues(cluster, shop)


def test_a_snapshot_restores_its_results_and_fetches_nothing_again(shop, version):
    unpack(version, "snapshot.tar.gz")
    dolomedes("snapshot", "restore", "latest", "--from", "snapshot", "--data-dir", "restored", "--insecure").finish()
    cluster = ShopCluster(2, data=Path("restored"))
    assert_job_is_as_released(cluster)
    assert_job_continues(cluster, shop)
    if version >= 5:
        assert_pruned_job_continues(cluster, shop)


@pytest.mark.parametrize("version", [6, 5])
def test_a_download_is_updated_and_keeps_the_users_files(shop, version):
    unpack(version, "download.tar.gz")
    Path("copy/p/g.html").write_text("Edited")
    dolomedes("download", URL, *shop.flags(), "--out", "copy", "--strict").finish()
    assert ("/p/a", 304) in shop.visits
    pages = {path.stem: path.read_text() for path in Path("copy/p").iterdir()}
    assert pages.pop("g") == "Edited"
    assert pages.keys() == SECOND_EDITION.keys()
    assert all(f"<b>{price}</b>" in pages[sku] for sku, price in SECOND_EDITION.items())


def test_urls_and_rules_keep_their_meaning():
    unpack(6, "spellings.tar.gz")

    def tables():
        items = [json_lines(dolomedes("items", "--rule", rule, "out").finish().stdout) for rule in ("link", "page")]
        return {page["url"] for page in lines("out/pages.jsonl")}, {item["id"]: item["data"] for item in chain(*items)}

    before, site = tables(), fixture_spellings.site()
    dolomedes(*fixture_spellings.command(site)).finish()
    assert sorted(request.path for request in site.log) == sorted(fixture_spellings.FOUND + fixture_spellings.OTHERS)
    assert tables() == before
    assert dolomedes("changes", "--json", "out").finish().stdout == ""
