"""Backups, clones, old disks, lost groups and forgotten flags."""

import json
import threading

import pytest

from kit import Node, Response, Site, dolomedes, temporary_directory, wait_for
from render.harness import Crawl
from results.harness import RULES, ShopCluster, Shop, content


def back_up_and_restore(store):
    cluster, shop, data = ShopCluster(2), Shop(), temporary_directory() / "data"
    cluster.submit(shop, "--warc", "--shards", 2, "--rules-text", RULES, "--wait")
    save = ["snapshot", "save", "--into", store, "--keep", 1]
    assert cluster.json(*save)["new_result_bytes"] > 0
    assert cluster.json(*save)["new_result_bytes"] == 0
    cluster("job", "refresh", "shop", "--wait")
    assert cluster.json(*save)["removed"] == 1
    shop.log.clear()
    restore = dolomedes("snapshot", "restore", "latest", "--from", store, "--data-dir", data, "--insecure", "--json")
    assert json.loads(restore.finish().stdout)["recalled"] == 0
    restored = ShopCluster(2, data=data)
    assert restored.json("job", "wait", "shop")["missing_copies"] == []
    assert content(restored.export()) == content(cluster.export())
    assert shop.log == []
    cluster("job", "delete", "shop", "--yes")
    cluster(*save)


def test_a_snapshot_with_results_is_incremental_and_nothing_is_fetched_again():
    store = temporary_directory()
    back_up_and_restore(store)
    assert not list(store.glob("*/*.pack"))


def test_a_scheduled_snapshot_has_the_results_or_says_why_not():
    store, shop = temporary_directory(), Shop()
    cluster = ShopCluster(1, "--snapshots", store, "--snapshot-every", "1s", "--keep-snapshots", 2, bootstrap=["--voters", 1])
    cluster.nodes.append(Node("--join", cluster.nodes[0].address, "--zone", "far"))
    cluster.submit(shop, "--copies", 1, "--node-zone", "far", "--wait")

    def listed():
        # Retention may delete a snapshot while it is being listed.
        return json.loads(dolomedes("snapshot", "list", "--from", store, "--json").finish(None).stdout)["snapshots"]

    wait_for("saved results", lambda: list(store.glob("*/*.pack")) and {it["results"] for it in listed()} == {True})
    assert cluster.nodes[1].files()
    cluster.nodes[1].kill()
    wait_for("a snapshot of the rest", lambda: {it["results"] for it in listed()} == {True, False})
    assert "cannot save the results of job shop" in cluster.problem("snapshot")
    assert "--without-results" in cluster("snapshot", "save", "--into", store, code=1).stderr


def test_a_job_gets_a_second_copy_when_the_cluster_grows():
    cluster = ShopCluster(1)
    cluster.submit(Shop(), "--wait")
    assert [part["wanted"] for part in cluster.json("job", "copies", "shop")["parts"]] == [1]
    cluster.nodes.append(Node("--join", cluster.nodes[0].address))
    assert [(part["wanted"], part["good"]) for part in cluster.json("job", "copies", "shop")["parts"]] == [(2, 2)]


def test_a_clone_stops_itself_however_often_it_starts():
    cluster = ShopCluster(3)
    image = cluster.nodes[2].image()
    cluster.submit(Shop(), "--wait")
    for _ in range(3):
        clone = dolomedes("node", "--insecure", "--data-dir", image, "--listen", "127.0.0.1:0").finish(1)
        assert "already running" in clone.stderr
    cluster("cluster", "health", "--strict")


@pytest.mark.parametrize("copies", [1, 2])
def test_a_spare_with_an_old_disk_is_reported_and_can_be_removed(copies):
    cluster, shop = ShopCluster(2, bootstrap=["--voters", 1]), Shop(hosts=12, pages=30)
    spare = cluster.nodes[1]
    cluster.submit(shop, "--copies", copies, delay="1s")
    pages = wait_for("records on the spare", spare.files)[0]
    image, size = spare.image(), pages.stat().st_size
    wait_for("more records than its spool had", lambda: pages.stat().st_size > size + 25_000)
    cluster("job", "update", "shop", "--delay", 0)
    cluster("job", "wait", "shop")
    spare.data = image
    spare.restart()
    wait_for("the report", lambda: "older disk" in cluster.problem("copies"))
    assert ("fetched again" in cluster("cluster", "remove", spare.id).stderr) == (copies == 1)
    cluster("job", "wait", "shop")
    export = cluster.export()
    assert any("refetched" in record for record in export.records()) == (copies == 1)
    urls = export.urls()
    assert len(urls) == len(set(urls)) == shop.size


def test_a_disk_from_before_the_first_record_is_reported():
    cluster, shop, has_image = ShopCluster(2, bootstrap=["--voters", 1]), Shop(hosts=12), threading.Event()
    spare = cluster.nodes[1]
    shop.routes["/0"] = lambda request: has_image.wait(60) and shop.page(request)
    cluster.submit(shop, "--copies", 1)
    wait_for("a request of the spare", lambda: any(map(spare.has_sent, shop.requests("/0"))))
    image = spare.image()
    has_image.set()
    cluster("job", "wait", "shop")
    spare.data = image
    spare.restart()
    wait_for("the report", lambda: "older disk" in cluster.problem("copies"))


def test_one_group_is_rebuilt_from_a_survivor():
    cluster, shop = ShopCluster(5), Shop(hosts=2)
    cluster("cluster", "placement", "spread", "--wait")
    voters = {it["group"]: {member["node"] for member in it["members"]} for it in cluster.json("cluster", "status")["groups"]}
    group = next(group for group in voters if voters[group] != voters[0])
    *lost, survivor = sorted((node for node in cluster.nodes if node.id in voters[group]), key=lambda node: node.id in voters[0])
    down = {group for group in voters if voters[group] >= {node.id for node in lost}}
    for number in range(16):
        cluster.submit(shop, "--copies", 1, "--max-pages", 1, name=f"job{number}")
    groups = {job["name"]: job["group"] for job in cluster.json("job", "list")}
    for node in lost:
        node.kill()
    waiting = cluster.start("job", "wait", next(name for name in groups if groups[name] == group))
    assert {job["name"] for job in cluster.json("job", "list", code=1)} == {name for name in groups if groups[name] not in down}
    assert "cluster remove" in dolomedes("cluster", "rebuild-group", group, "--data-dir", survivor.data).finish(1).stderr
    for removal in [cluster.start("cluster", "remove", node.id) for node in lost]:
        removal.finish(None)
    for node in cluster.up():
        for group in (group for group in down if node.id in voters[group]):
            dolomedes("cluster", "rebuild-group", group, "--data-dir", node.data).finish()
            node.restart()
    waiting.finish()
    assert {job["name"] for job in cluster.json("job", "list")} == set(groups)

    # A queue's group follows from its name, so some of these are in a rebuilt one. Its ids skip those of any lost write.
    for number in range(40):
        cluster("queue", "create", name := f"mail{number}")
        cluster("queue", "put", name, "hello")
        if int(cluster.json("queue", "take", name)["id"].partition(".")[0]) > 10**15:
            return
    raise AssertionError("no group has skipped its ids")


@pytest.mark.parametrize(("status", "code"), [(403, "RequestTimeTooSkewed"), (400, "InvalidRegion"), (404, "NoSuchBucket")])
def test_s3_errors_keep_their_code_and_cause(monkeypatch, status, code):
    store = Site(default=Response(f"<Error><Code>{code}</Code><Message>The cause</Message></Error>", status=status))
    use_store(monkeypatch, store.url(""))
    said = Crawl(Shop().seeds[0], "--sink", "s3://bucket/crawl").start().finish(None).stderr
    assert f"{code} (The cause)" in said
    assert "cannot reach" not in said


def test_screenshots_reach_s3(monkeypatch):
    store = Site(default=Response("<DeleteResult/>", headers={"ETag": '"1"'}))
    use_store(monkeypatch, store.url(""))
    crawl = Crawl(Shop(pages=1).seeds[0], "--screenshot", "--sink", "s3://bucket/crawl").run()
    assert store.requests(f"/bucket/crawl/{crawl.records()[0]['render']['screenshot']}")


def use_store(monkeypatch, url):
    for name, value in {"ENDPOINT_URL": url, "ACCESS_KEY_ID": "example", "SECRET_ACCESS_KEY": "example"}.items():
        monkeypatch.setenv(f"AWS_{name}", value)
