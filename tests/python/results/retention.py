"""`--keep` for a job: every way to read its results sees the same items, from any copy."""

import json

from complete.notices import prose
from kit import HTTP, Response, Site, dolomedes, html, temporary_directory, wait_for
from render.harness import json_lines
from results.harness import ShopCluster, content
from tables.harness import Postgres, prices

FIELDS = {"id": {"css": "i"}, "price": {"css": "b", "type": "number"}}
RULES = json.dumps({"rules": [{"name": "product", "each": {"css": "li"}, "key": ["id"], "fields": FIELDS}]})
HOSTS = [f"h{number}" for number in range(6)]


class Shop(Site):
    """Each host has a product that never changes, one that changes every night, and one that lasts a night."""

    def __init__(self):
        super().__init__({"/": self.page})
        self.night, self.seeds = 0, [self.url("/", f"{host}.test") for host in HOSTS]

    def prices(self):
        return {host + name: price for host in HOSTS for name, price in [("a", 5), ("b", self.night), (f"n{self.night}", 7)]}

    def page(self, request):
        cards = [f"<li><i>{it}</i> <b>{price}</b></li>" for it, price in self.prices().items() if it[:2] == request.headers["Host"][:2]]
        return html("".join(cards) + prose(self.night, 3_000))


def table(cluster):
    return prices(json_lines(cluster("job", "items", "shop").stdout))


def next_night(cluster, shop):
    shop.night += 1
    cluster("job", "refresh", "shop", "--wait")
    assert table(cluster) == shop.prices()


def has_holes(node):
    return any(it.stat().st_blocks * 512 < it.stat().st_size for it in node.data.glob("jobs/copies/*/out/pages.jsonl"))


def test_history_goes_from_every_copy_and_the_items_stay():
    cluster, shop, database, store = ShopCluster(3), Shop(), Postgres(), temporary_directory()
    options = ["--only-changes", "--accept-gone", "--content", "text", "--shards", 2, "--copies", 2, "--sink", database.url]
    cluster.submit(shop, "--rules-text", RULES, "--keep", 1, *options, "--wait")
    export = cluster.export()
    save = ["snapshot", "save", "--into", store, "--with-results"]
    while shop.night < 4 or not any(map(has_holes, cluster.up())):
        assert shop.night < 12
        next_night(cluster, shop)
        wait_for("retention", lambda: min(it.get("round", 1) for it in cluster.export("--replace", into=export).records()) == shop.night)
        wait_for("retention in the database", lambda: int(database.sql("SELECT count(*) FROM pages")) == len(export.records()))
        assert prices(json_lines(dolomedes("items", export.out).finish().stdout)) == shop.prices()
    assert "h0n0" not in (export.out / "items.jsonl").read_text()
    assert "200" in cluster("job", "why", "shop", shop.seeds[0]).stdout

    cluster("job", "update", "shop", "--unset", "keep")
    cluster(*save)
    data = temporary_directory() / "data"
    dolomedes("snapshot", "restore", "latest", "--from", store, "--data-dir", data, "--insecure").finish()
    restored = ShopCluster(2, data=data)
    assert restored.json("job", "wait", "shop")["missing_copies"] == []
    assert content(restored.export()) == content(cluster.export())

    cluster("job", "wait", "shop")
    shop.log.clear()
    cluster.lose(cluster.fullest())
    assert cluster.json("job", "wait", "shop")["missing_copies"] == []
    assert table(cluster) == shop.prices() and not shop.log
    cluster("job", "copies", "shop", "--verify")
    database.sql("TRUNCATE items_product")
    next_night(cluster, shop)
    assert database.table() == shop.prices()


def test_a_job_without_end_is_pruned_across_a_kill():
    cluster, shop = ShopCluster(1), Shop()
    cluster.submit(shop, "--rules-text", RULES, "--accept-gone", "--every", "1s", "--keep", "1s")
    first = wait_for("a record", lambda: cluster.export().records()[len(HOSTS) :])[-1]
    export = cluster.export()
    wait_for("retention", lambda: first not in cluster.export("--replace", into=export).records())
    [node] = cluster.up()
    node.kill()
    shop.night += 1
    node.start()
    wait_for("the new prices", lambda: table(cluster) == shop.prices())


def test_only_a_cursor_that_would_miss_a_deletion_is_refused():
    cluster, shop, path = ShopCluster(1, HTTP), Shop(), "/v1/jobs/shop/items"
    cluster.submit(shop, "--rules-text", RULES, "--only-changes", "--accept-gone", "--keep", 1, "--wait")
    [node] = cluster.up()
    old = nightly = node.stream(path)[1]["cursor"]
    while "h0n0" in node.call("GET", path).text:
        assert shop.night < 6
        assert "h0n0" in node.call("GET", f"{path}?cursor={old}").text or shop.night == 0
        next_night(cluster, shop)
        wait_for("retention", lambda: min(it["data"].get("round", 1) for it in node.stream("/v1/jobs/shop/pages")[0]) == shop.night)
        nightly = node.stream(f"{path}?cursor={nightly}")[1]["cursor"]
    node.call("GET", f"{path}?cursor={old}").refused(400, "start again")

    lines, _ = node.stream(path)
    rest, last = node.stream(f"{path}?cursor={lines[0]['cursor']}")
    assert rest == lines[1:] and last["end"]["complete"]


def test_warc_files_go_unless_a_later_visit_refers_to_them():
    cluster, shop = ShopCluster(2), Shop()
    shop.routes["/fixed"] = lambda request: Response(status=304) if request.headers["If-None-Match"] else html("Fixed", headers={"ETag": '"1"'})
    cluster.submit(shop, "--seed", shop.url("/fixed", "fixed.test"), "--rules-text", RULES, "--accept-gone", "--warc", "--keep", 1, "--copies", 2, "--wait")
    export = cluster.export()

    def responses():
        lines = (cluster.export("--replace", into=export).out / "warc/index.cdxj").read_text().splitlines()
        return [json.loads(line.split(" ", 2)[2]) for line in lines]

    def versions():
        return len({it["digest"] for it in responses() if it["url"] == shop.seeds[0]})

    def is_freed():
        return any(not path.stat().st_size for node in cluster.up() for path in node.data.glob("jobs/copies/*/out/warc/*.gz"))

    while shop.night < 6 or not is_freed():
        assert shop.night < 14
        next_night(cluster, shop)
        # The first night's file, the last one before the kept round, that round's, and the one that each node has open.
        wait_for("retention", lambda: versions() <= 4)
    assert [it["status"] for it in responses() if "fixed" in it["url"] and it.get("mime") == "text/html"] == ["200"]
    assert all((export.out / "warc" / it["filename"]).stat().st_size >= int(it["offset"]) + int(it["length"]) for it in responses())
    cluster("job", "copies", "shop", "--verify")
    cluster.nodes[0].restart()
    next_night(cluster, shop)
