"""`--keep` removes history, and nothing that still holds."""

import shutil

import pytest

from kit import NOT_FOUND, Response, Site, contains, dolomedes, html, links, redirect
from render.harness import Crawl
from tables.harness import HITS, Postgres, Spider, hits


def stock(site, night):
    """Product 0 never changes, product 1 changes every night, and one more lasts a night. Returns the prices."""
    prices = {0: 5, 1: night, 10 + night: 7}
    site.routes[f"/p/{9 + night}"] = NOT_FOUND
    site.routes |= {f"/p/{it}": hits([it], price) for it, price in prices.items()}
    site.routes["/"] = html(links(*(f"/p/{it}" for it in prices)))
    return prices


def spider_of(site, *options):
    return Spider(site.url(), {"name": "front", "follow": {"css": "a", "rule": "product"}}, HITS, options=["--accept-gone", *options])


def after_nights(count):
    site = Site({})
    spider = spider_of(site)
    for night in range(count):
        stock(site, night)
        spider.round()
    return site, spider


@pytest.mark.parametrize("options", [[], ["--only-changes"]])
def test_the_output_stops_growing_and_says_the_same(options):
    database, site = Postgres(), Site({})
    other = Spider(Site({"/": hits([1])}).url(), {**HITS, "name": "other"}, options=["--sink", database.url])
    for _ in range(4):
        other.round()
    spider = spider_of(site, "--sink", database.url, *options)
    sizes = []
    for night in range(8):
        prices = stock(site, night)
        assert not spider.round()
        changes = dolomedes("changes", spider.out).finish(None).stdout
        spider.run("--keep", "2")
        assert spider.table() == database.table() == prices
        assert dolomedes("changes", spider.out).finish(None).stdout == changes
        assert sorted(database.sql("SELECT url FROM pages").split()) == sorted(it["url"] for it in spider.records() + other.records())
        sizes.append((len(spider.items()), sum(it["status"] == 200 for it in spider.records())))
    assert sizes[-1] == sizes[-3]

    database.sql("TRUNCATE items_product")
    assert not spider.round("--keep", "1") and database.table() == prices


def test_the_kept_rounds_stay_whole():
    _, spider = after_nights(4)
    before = spider.items()
    spider.run("--keep", "1d").run("--keep", "4")
    assert spider.items() == before
    spider.run("--keep", "1ms")
    assert spider.items() == before[-6:]


def test_changes_and_the_report_keep_what_they_compare_with():
    site = Site({"/": html(links("/a", "/dead")), "/a": html("old text")})
    crawl = Crawl(site.url(), "--refresh", "--content", "text", "--keep", "1").run()
    for answer in redirect("/"), redirect("/"), html("new text"):
        site.routes = {"/": html(links("/a")), "/a": answer}
        crawl.run()
    contains(dolomedes("changes", crawl.out).finish(None).stdout, "-old text", "+new text")
    contains(dolomedes("report", crawl.out, "--json").finish().stdout.replace(" ", ""), f'"former_referrer":"{site.url()}"')


def test_a_failed_round_removes_nothing():
    site, spider = after_nights(3)
    before = spider.items()
    site.routes |= dict.fromkeys(site.routes, Response(status=500))
    assert spider.round("--keep", "1")
    assert spider.items() == before


@pytest.mark.parametrize("is_renamed", [False, True])
@pytest.mark.parametrize("done", range(3))
def test_a_crash_while_a_file_is_replaced(done, is_renamed, tmp_path):
    site, spider = after_nights(4)
    root, table = spider.out.parent, spider.table()
    restore = spider.backup()
    spider.run("--keep", "1")
    pruned = shutil.copytree(root, tmp_path / "pruned")
    restore()
    for step, (sink, name) in enumerate([("items", "items.jsonl"), ("gone", "gone.jsonl"), ("jsonl", "pages.jsonl")][: done + 1]):
        mark = next(root.rglob(f"{sink}.mark"))
        shutil.copy(pruned / mark.relative_to(root), mark if step < done else f"{mark}.pending")
        shutil.copy(pruned / spider.out.name / name, spider.out / (name if step < done or is_renamed else f".dolomedes-pruned-{sink}"))
    assert spider.table() == table

    prices = stock(site, 4)
    assert not spider.round() and spider.table() == prices
    assert not [*root.rglob("*.pending"), *root.rglob(".dolomedes-pruned-*"), *root.rglob("*.added-*")]


@pytest.mark.parametrize(("options", "cause"), [(["0"], "such as 30"), (["6m"], "months"), (["3", "--every", "1h"], "--refresh")])
def test_mistakes(options, cause):
    contains(spider_of(Site({})).start("--keep", *options).finish(2).stderr, cause)
