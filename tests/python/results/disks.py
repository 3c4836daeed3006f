"""Promise 18: results survive lost and damaged disks, or the export says what it lacks."""

import csv
import json
import os
import shutil

import pyarrow.parquet
import pytest

from kit import dolomedes, wait_for
from render.harness import Output
from results.harness import RULES, ShopCluster, Shop, content, flip


def test_three_disks_are_lost_while_bits_flip_on_a_fourth():
    cluster, shop = ShopCluster(5), Shop(hosts=20)
    job = cluster.submit(
        shop, "--shards", 4, "--warc", "--rules-text", RULES, "--sink", "csv", "--sink", "parquet", "--wait", delay=100
    )
    assert job["missing_copies"] == [] and {part["good"] for part in cluster.json("job", "copies", "shop")["parts"]} == {2}
    before = cluster.export()
    assert len(before.items()) == shop.size == sum(name.startswith("files/") for name in content(before))
    shop.routes.clear()
    shop.log.clear()
    rotten = cluster.fullest()
    for turn, node in enumerate([node for node in cluster.nodes if node != rotten][:3]):
        for path in rotten.files("**/out/**/[!.]*") + rotten.files("**/checksums"):
            flip(path, 0.3 * (turn + 1))
        assert content(cluster.export()) == content(before)
        cluster("job", "copies", "shop", "--verify")
        assert cluster.lose(node)["requeued"] == 0
        cluster("cluster", "placement", "--wait")
        cluster("job", "copies", "shop")
    assert content(cluster.export()) == content(before)
    assert "repaired results" in rotten.stderr
    assert shop.log == []


@pytest.mark.parametrize(("is_running", "copies"), [(True, 1), (True, 2), (False, 1), (False, 2)])
def test_a_repeated_removal_announces_no_loss(is_running, copies):
    cluster, shop = ShopCluster(4), Shop()
    cluster.submit(shop, "--copies", copies, "--wait")
    victim = cluster.fullest()
    first = cluster.json("cluster", "remove", victim.id) if is_running else cluster.lose(victim)
    assert first["records"] and not first.get("removed_before")
    victim.kill()
    done = cluster("cluster", "remove", victim.id, "--json")
    again = json.loads(done.stdout)
    assert (again["records"], again["requeued"], again["removed_before"]) == ([], first["requeued"], True)
    assert "was removed before" in done.stderr and "fetched again" not in done.stderr
    assert "holds no records" not in cluster("cluster", "remove", 999, code=1).stderr


def test_only_the_tail_of_a_running_job_is_fetched_again():
    cluster, shop = ShopCluster(3), Shop(hosts=9, pages=60)
    cluster.submit(shop, "--sink", "csv", "--sink", "parquet?interval=2s", "--warc", delay=200)
    victim = wait_for("records", lambda: cluster.fullest().files() and cluster.fullest())

    def plan():
        return cluster.json("cluster", "remove", victim.id, "--dry-run")["records"][0]

    wait_for("a copy", lambda: plan()["copied"])
    removal = cluster.lose(victim)
    assert removal["requeued"] < removal["records"][0]["records"]
    assert cluster.json("job", "wait", "shop")["missing_copies"] == []
    export = cluster.export()
    assert len(set(export.urls())) == len(export.urls()) == shop.size
    assert sum("refetched" in record for record in export.records()) == removal["requeued"]
    tables = [path.read_text("utf-8-sig").splitlines() for path in export.out.glob("csv/*.csv")]
    assert sorted(row["url"] for lines in tables for row in csv.DictReader(lines)) == export.urls()
    assert sorted(pyarrow.parquet.read_table(export.out / "parquet/pages")["url"].to_pylist()) == export.urls()


def test_an_update_copies_a_finished_job_which_is_then_read_while_its_node_is_down():
    cluster, shop = ShopCluster(3), Shop()
    cluster.submit(shop, "--copies", 1, "--rules-text", RULES, "--sink", "csv", "--wait")
    before, items = content(cluster.export()), cluster("job", "items", "shop").stdout
    cluster("job", "update", "shop", "--copies", 2)
    cluster("job", "copies", "shop")
    cluster.fullest().kill()
    assert content(cluster.export()) == before
    assert cluster("job", "items", "shop").stdout == items
    assert cluster.json("job", "wait", "shop")["missing_copies"]
    assert "1 of 2 good copies" in cluster.problem("copies")
    cluster("job", "delete", "shop", "--yes")
    wait_for(
        "the copies to go", lambda: not any(os.listdir(path) for node in cluster.up() for path in node.data.glob("jobs/copies"))
    )


def test_damage_without_a_copy_fails_the_export():
    cluster, shop = ShopCluster(1), Shop()
    cluster.submit(shop, "--rules-text", RULES, "--wait")
    records, node = cluster.export().records(), cluster.nodes[0]
    flip(node.files("*/out/items.jsonl")[0])
    assert "items.jsonl` has no good copy" in cluster.export(code=1).stderr
    cluster("job", "items", "shop", code=1)
    assert cluster.export("--partial").records() == records
    assert "items.jsonl" in cluster.problem("copies")
    node.kill()
    shutil.rmtree(node.data / "jobs")
    node.restart()
    assert "has lost files" in cluster.export(code=1).stderr


def truncate(path):
    os.truncate(path, path.read_bytes().index(b"\n") + 1)


@pytest.mark.parametrize("lose", [os.unlink, truncate])
def test_lost_checksums_come_from_a_copy_and_not_from_damaged_files(lose):
    cluster, shop = ShopCluster(3), Shop()
    cluster.submit(shop, "--wait")
    before, node = content(cluster.export()), cluster.fullest()
    node.kill()
    pages = node.files()[0]
    intact = pages.read_bytes()
    lose(node.files("*/checksums")[0])
    flip(pages, 0.99)
    node.restart()
    assert content(cluster.export()) == before
    wait_for("the repair", lambda: pages.read_bytes() == intact)
    wait_for("the copies", lambda: not cluster.json("job", "copies", "shop", code=None)["missing_copies"])
    assert content(cluster.export()) == before


def test_lost_checksums_without_a_copy_fail_until_the_operator_accepts_the_files():
    cluster = ShopCluster(1)
    cluster.submit(Shop(), "--wait")
    before, node = content(cluster.export()), cluster.nodes[0]
    node.kill()
    node.files("*/checksums")[0].unlink()
    salvage = dolomedes("job", "salvage", "shop", "--out", Output().out, "--data-dir", node.data)
    assert "`checksums` has no good copy" in salvage.finish(1).stderr
    node.restart()
    note = node.files("*/sinks/checksums.length")[0]
    assert str(note) in cluster.export(code=1).stderr
    note.unlink()
    node.restart()
    assert content(cluster.export()) == before


def test_a_node_that_has_lost_its_job_files_gets_them_back():
    cluster, shop = ShopCluster(3), Shop()
    cluster.submit(shop, "--wait")
    before, node = content(cluster.export()), cluster.fullest()
    node.kill()
    shutil.rmtree(node.data / "jobs")
    node.restart()
    wait_for("the copies", lambda: not cluster.json("job", "copies", "shop", code=None)["missing_copies"])
    assert content(cluster.export()) == before
    cluster("job", "refresh", "shop", "--wait")
    assert len(cluster.export().urls()) == 2 * shop.size


def test_pages_that_are_fetched_again_do_not_replace_their_originals():
    cluster, shop = ShopCluster(3), Shop(hosts=1)
    cluster.submit(shop, "--copies", 1, "--wait")
    export = cluster.export()
    shop.routes.clear()
    assert cluster.lose(cluster.fullest())["requeued"]
    cluster("job", "wait", "shop")
    assert "--replace-originals" in cluster.export("--replace", into=export, code=1).stderr
    assert {record["status"] for record in export.records()} == {200}
    cluster.export("--replace", "--replace-originals", into=export)
    assert {record["status"] for record in export.records() if record.get("refetched")} == {404}


@pytest.mark.parametrize("flags", [[], ["--every", "24h"]])
def test_a_lost_round_is_announced_and_fails_the_export(flags):
    cluster, shop = ShopCluster(3), Shop(hosts=1)

    def has_settled(pages):
        job = cluster.json("job", "show", "shop")
        return job["pages"] >= pages and job["done"] == job["urls"] and all(it.get("delivered") for it in job["nodes"])

    cluster.submit(shop, "--copies", 1, *flags)
    wait_for("the first round", lambda: has_settled(shop.size))
    node = cluster.fullest()
    cluster("job", "refresh", "shop")
    wait_for("the second round", lambda: has_settled(2 * shop.size))
    assert "only their last round" in cluster("cluster", "remove", node.id, "--dry-run", "--refetch").stdout
    cluster.lose(node)
    wait_for("the lost pages", lambda: has_settled(0))
    assert "not in this export" in cluster.export(code=1).stderr
    assert len(set(cluster.export("--partial").urls())) == shop.size


def test_a_job_says_that_its_copies_are_missing():
    cluster = ShopCluster(2)
    for node in cluster.nodes:
        (node.data / "jobs").mkdir(exist_ok=True)
        (node.data / "jobs/copies").write_text("in the way")
    assert "1 of 2 good copies" in cluster.submit(Shop(), "--wait")["missing_copies"][0]
    for node in cluster.nodes:
        (node.data / "jobs/copies").unlink()
    wait_for("the copies", lambda: not cluster.json("job", "copies", "shop", code=None)["missing_copies"])


def test_results_are_salvaged_without_a_database():
    cluster, output = ShopCluster(2), Output()
    cluster.submit(Shop(), "--warc", "--wait")
    before, damaged = content(cluster.export()), cluster.fullest()
    for node in cluster.nodes:
        node.kill()
        shutil.rmtree(node.data / "db")
    flip(damaged.files()[0])
    salvage = ["job", "salvage", "shop", "--out", output.out]
    assert "no good copy" in dolomedes(*salvage, "--data-dir", damaged.data).finish(1).stderr
    dolomedes(*salvage, *(f"--data-dir={node.data}" for node in cluster.nodes)).finish()
    assert content(output) == before


def test_a_removal_waits_for_a_node_that_may_have_the_copy():
    cluster, shop = ShopCluster(5, bootstrap=["--voters", 5]), Shop(hosts=1)
    cluster.submit(shop, "--wait")
    before, nodes = content(cluster.export()), {node.id: node for node in cluster.nodes}
    writer, other = map(nodes.get, cluster.json("job", "copies", "shop")["parts"][0]["nodes"])
    shop.log.clear()
    other.kill()
    cluster.lose(writer)
    assert f"node {other.id} does not answer" in cluster.export(code=1).stderr
    other.restart()
    wait_for("the copies", lambda: not cluster.json("job", "copies", "shop", code=None)["missing_copies"])
    assert (content(cluster.export()), shop.log) == (before, [])
