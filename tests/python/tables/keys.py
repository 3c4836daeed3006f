"""An item belongs to the job and the round, and is gone only on evidence."""

import csv
import json
from pathlib import Path

import pyarrow.parquet
import pytest

from api.harness import three_nodes
from kit import NOT_FOUND, Response, Site, contains, dolomedes, html, json_response
from render.harness import LOCAL, QUICK, json_lines
from tables.harness import FIELDS, HITS, PAGED, Spider, hits, listing, prices

FRONT = {"name": "front", "follow": {"css": "a", "rule": "product"}}
DETAIL = {"name": "product", "fields": FIELDS, "key": ["id"]}


def test_moving_to_another_page_is_no_change():
    site = listing()
    spider = Spider(site.url(), PAGED)
    spider.round()
    site.ids[:1] = [100, 101]
    assert not spider.round() and spider.changes() == [("gone", 0), ("new", 100), ("new", 101)]
    site.ids.append(0)
    assert not spider.round() and spider.changes() == [("new", 0)]
    versions = [line["version"] for line in spider.items() if line["id"] == spider.lines[0]["id"]]
    assert len(versions) == 3 and versions == sorted(set(versions))


@pytest.mark.parametrize("by_start", [False, True])
def test_a_replaced_url_loses_its_keys(by_start):
    site = Site({"/1": hits([1, 2], 10), "/2": hits([1, 3], 20)})
    spider = Spider(site.url(), FRONT, HITS)
    for number, table in [(1, {1: 10, 2: 10}), (2, {1: 20, 3: 20}), (1, {1: 10, 2: 10})]:
        site.routes["/"] = html(f"<a href=/{number}>data</a>")
        if by_start:
            spider.set_rules(site.url(f"/{number}"), HITS)
        assert not spider.round() and spider.table() == table
        assert not spider.round() and not spider.lines
    site.routes["/2"] = Response(status=403)
    assert not spider.round()


@pytest.mark.parametrize("carry", [{}, {"carry": ["price"]}])
def test_a_delisted_product_is_gone_although_another_one_fails(carry):
    site = listing(4)
    site.routes |= {f"/{it}": json_response({"id": it, "price": 5}) for it in site.ids}
    follow = {"url": "/{{ id }}", "rule": "product", **carry}
    entries = {"name": "list", "each": HITS["each"], "fields": FIELDS, "emit": False, "paginate": {"param": "page"}, "follow": follow}
    spider = Spider(site.url(), entries, DETAIL)
    spider.round()
    site.routes |= {f"/{site.ids.pop()}": NOT_FOUND, "/0": Response(status=403)}
    assert spider.round() == {"status_403"} and spider.changes() == [("gone", 3)]


@pytest.mark.parametrize("has_key", [True, False])
@pytest.mark.parametrize("options", [["--only-changes"], []])
def test_the_loss_of_most_items_must_be_accepted(has_key, options):
    site = listing(20)
    spider = Spider(site.url(), {name: it for name, it in PAGED.items() if has_key or name != "key"}, options=options)
    spider.round()
    for ids, kinds in [(range(5), {"gone_held"}), (range(20), set()), (range(5), {"gone_held"}), (range(5), {"gone_held"})]:
        site.ids = list(ids)
        assert spider.round() == kinds and len(spider.table()) == 20
    assert not spider.round(how="--accept-gone") and sorted(spider.table()) == site.ids
    assert len(spider.lines) == (15 if options else 0) and not spider.round()


@pytest.mark.parametrize(("most", "options"), [(3, []), (99, ["--max-pages", "3"]), (99, ["--max-depth", "2"])])
def test_what_is_pushed_past_a_limit_is_not_gone(most, options):
    site = listing()
    spider = Spider(site.url(), {**PAGED, "paginate": {"param": "page", "max": most}})
    spider.round(*options)
    site.ids.insert(0, 100)
    assert not spider.round(*options) and {change for change, _ in spider.changes()} == {"new"}
    assert "items were not found" in spider.stderr


def test_a_renamed_rule_leaves_nothing_behind():
    site = Site({"/": html("<a href=/data>data</a>"), "/data": hits([1, 2])})
    spider = Spider(site.url(), FRONT, HITS)
    spider.round()
    spider.set_rules(site.url(), {**FRONT, "follow": {"css": "a", "rule": "offer"}}, {**HITS, "name": "offer"})
    assert not spider.round() and not spider.round() and spider.table() == {1: 5, 2: 5}


@pytest.mark.parametrize(("path", "response"), [("/", html("Database error")), ("/1", Response("", "application/json"))])
def test_an_error_with_status_200_does_not_empty_a_small_table(path, response):
    site = Site({f"/{it}": json_response({"id": it, "price": 5}) for it in range(4)})
    site.routes["/"] = html("".join(f"<a href={it}>product</a>" for it in site.routes))
    spider = Spider(site.url(), {**FRONT, "follow": {**FRONT["follow"], "headers": {"Accept": "*/*"}}}, DETAIL)
    assert not spider.round()
    site.routes[path] = response
    assert spider.round() and len(spider.table()) == 4


def test_a_schedule_decides_when_its_pass_ends():
    site = listing()
    spider = Spider(site.url(), PAGED)
    spider.round()
    site.ids = site.ids[:0:-1]
    child = spider.start("--every", "1s")
    child.wait_for("the deletion", lambda: len(spider.table()) == 9)
    site.ids.pop()
    child.wait_for("the next deletion", lambda: len(spider.table()) == 8)
    assert [(line["change"], line["key"]) for line in spider.items()[10:]] == [("gone", {"id": 0}), ("gone", {"id": 1})]


def test_the_nightly_recipe_gives_typed_files():
    site = Site()
    spider = Spider(site.url(), HITS)
    recipe = (Path(__file__).parents[3] / "docs/cookbook.md").read_text().split("# prices.yaml\n")[1].split("```")[0]
    spider.file.write_text(recipe.replace("https://shop.example/", site.url()))
    for count in (120, 110):
        products = [{"sku": f"A{it}", "name": "=1", "price": count} for it in range(count)]
        site.default = lambda it: json_response({"total": count, "products": products if it.query == "page=1" else []})
        assert not spider.round()
    for name in ("t.csv", "t.parquet"):
        assert json.loads(dolomedes("items", spider.out, "--file", spider.out / name, "--json").finish().stdout)["items"] == 110
    assert pyarrow.parquet.read_table(spider.out / "t.parquet", columns=list(products[0])).to_pylist() == products
    with open(spider.out / "t.csv", encoding="utf-8-sig") as file:
        assert [(row["sku"], row["name"]) for row in csv.DictReader(file)] == [(it["sku"], "'=1") for it in products]
    assert "these have: price" in dolomedes("items", spider.out, "--rule", "prize").finish(1).stderr
    dolomedes("items", spider.out, "--file", spider.out / "items.jsonl").finish(1)


@pytest.mark.parametrize("options", [["--only-changes"], []])
def test_a_job_keeps_its_table_through_the_loss_of_a_node(options):
    nodes, sites = three_nodes(), [listing(0) for _ in range(9)]

    def run(*command):
        return dolomedes(*command, "--data-dir", nodes[0].data).finish().stdout

    def fill(shift):
        for number, site in enumerate(sites):
            site.ids = [it for it in range(shift, 45) if (it + shift) % 9 == number]
        return dict.fromkeys(range(shift, 45), 5)

    spider = Spider([site.url("/", f"h{number}.test") for number, site in enumerate(sites)], PAGED)
    fill(0)
    run("job", "submit", "--name", "a", "--rules", spider.file, *options, *LOCAL, *QUICK, "--shards", "3", "--copies", "1", "--wait", "--strict")
    expected = fill(4)
    run("job", "refresh", "a", "--wait", "--strict")
    run("job", "export", "a", "--out", spider.out)
    assert spider.table() == prices(json_lines(nodes[1].call("GET", "/v1/jobs/a/current").text)) == expected
    run("job", "export", "a", "--out", spider.out, "--replace")
    (spider.out / "gone.jsonl").write_text("mine")
    dolomedes("job", "export", "a", "--out", spider.out, "--replace", "--data-dir", nodes[0].data).finish(1)
    assert (spider.out / "gone.jsonl").read_text() == "mine"
    nodes[2].kill()
    run("cluster", "remove", max(it["id"] for it in json.loads(run("cluster", "status", "--json"))["nodes"]), "--refetch")
    contains(run("job", "wait", "a"), "records_lost")
    assert prices(json_lines(run("job", "items", "a"))) == expected
    run("job", "refresh", "a", "--wait", "--strict")


@pytest.mark.parametrize(("prices_of_pages", "differing"), [([[5, 5], [5]], 0), ([[5, 6], [5]], 1), ([[5], [6, 6]], 1)])
def test_the_run_says_if_a_dropped_duplicate_had_other_values(prices_of_pages, differing):
    first, second = ([{"id": 1, "price": price} for price in page] for page in prices_of_pages)
    site = Site({"/": json_response({"hits": first, "next": "/2"}), "/2": json_response({"hits": second})})
    spider = Spider(site.url(), {**HITS, "follow": {"json": "$.next"}})
    assert not spider.round() and spider.table() == {1: 5}
    contains(spider.stderr, "2 items were dropped as duplicates by `key`" + ("; 1 of them had other values" if differing else "\n"))


@pytest.mark.parametrize("next_page", [{"follow": {"json": "$.next"}}, {"paginate": {"param": "page"}}])
def test_a_listing_that_nofollow_cuts_short_is_incomplete(next_page):
    def page(request):
        number = int(request.query.removeprefix("page=") or 1)
        body = {"hits": [{"id": number, "price": 5}] * (number <= 3), "next": f"/?page={number + 1}" if number < 3 else None}
        return Response(json.dumps(body), "application/json", headers={"X-Robots-Tag": "none" if number == 2 else "all"})

    spider = Spider(Site(default=page).url(), {**HITS, **next_page})
    assert "rule_links_forbidden" in spider.round() and list(spider.table()) == [1, 2]
    assert not spider.round("--ignore-robots", how="--fresh") and sorted(spider.table()) == [1, 2, 3]


def test_pages_with_outdated_cursors_do_not_pile_up_and_come_back_with_a_link():
    ids = list(range(40))

    def page(request):
        rest = [it for it in ids if it > int(request.query.removeprefix("after=") or -1)]
        return hits(rest[:8], next=f"/?after={rest[7]}" if rest[8:] else None)

    site = Site(default=page)
    spider = Spider(site.url(), {**HITS, "follow": {"json": "$.next"}})
    for first in [0, 1, 2, 3, 4, 5, 0, 2]:
        ids[:] = range(first, 40)
        site.log.clear()
        assert not spider.round() and sorted(spider.table()) == ids
        assert len(site.requests("/")) <= 13
