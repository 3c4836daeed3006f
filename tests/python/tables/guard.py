"""Every deletion passes one guard."""

import pytest

from kit import NOT_FOUND, Cluster, Gate, Response, Site, html, links
from render.harness import LOCAL, QUICK, json_lines
from tables.harness import PAGED, Spider, hits, listing, prices

COUNTED = {**PAGED, "expect": {"total": {"json": "$.total"}}}


def shop(count=12):
    site = Site({f"/p/{it}": html(f"<p><i>{it}</i><b>5</b>") for it in range(count)})
    site.routes["/"] = html(links(*site.routes))
    product = {"name": "product", "each": {"css": "p"}, "key": ["id"], "fields": {"id": {"css": "i"}, "price": {"css": "b"}}}
    spider = Spider(site.url(), {"name": "front", "follow": {"css": "a", "rule": "product"}}, product)
    assert not spider.round()
    return site, spider


@pytest.mark.parametrize(("count", "kept"), [(2, []), (12, ["/"])])
def test_nights_of_404s_delete_nothing_until_they_are_accepted(count, kept):
    site, spider = shop(count)
    site.routes = {path: site.routes[path] for path in kept}
    for _ in range(4):
        assert spider.round() and len(spider.table()) == count
    spider.round("--accept-gone")
    assert not spider.table()


def test_a_404_counts_at_once_without_a_link_and_else_in_the_third_round():
    site, spider = shop()
    site.routes |= {"/p/0": NOT_FOUND, "/p/1": NOT_FOUND, "/": html(links(*(f"/p/{it}" for it in range(1, 12))))}
    assert [(spider.round(), len(spider.table())) for _ in range(3)] == [({"gone_unconfirmed"}, 11)] * 2 + [(set(), 10)]


def test_items_that_robots_txt_has_begun_to_disallow_are_a_shortfall():
    site, spider = shop()
    site.routes["/robots.txt"] = Response("User-agent: *\nDisallow: /p/2")
    assert spider.round() == spider.round() == {"items_disallowed"} and len(spider.table()) == 12
    assert not spider.round("--accept-gone") and not spider.round() and len(spider.table()) == 11


def test_dropping_most_items_needs_acceptance_too():
    _, spider = shop()
    assert spider.round("--exclude", "/p/2$") == {"items_excluded"}
    drop = ["--exclude", "/p/2$", "--exclude", "/p/[0-8]$", "--drop-excluded"]
    assert spider.round(*drop) == {"gone_held"} and len(spider.table()) == 12
    assert not spider.round(*drop, "--accept-gone") and len(spider.table()) == 3


@pytest.mark.parametrize("shards", [1, 3])
def test_a_job_drops_the_items_of_excluded_pages_only_when_told_to(shards):
    _, spider = shop()
    cluster = Cluster(3)
    cluster("job", "submit", "--name", "a", "--rules", spider.file, "--shards", shards, *LOCAL, *QUICK, "--wait", "--strict")

    def table_after(*update, code=0):
        cluster("job", "update", "a", *update)
        cluster("job", "refresh", "a", "--wait", "--strict", code=code)
        return prices(json_lines(cluster("job", "items", "a").stdout))

    assert table_after("--exclude", "/p/2$", code=3) == spider.table()
    assert "items_excluded" in cluster("job", "show", "a").stdout
    assert spider.table().keys() - table_after("--drop-excluded").keys() == {"2"}


def test_a_new_page_without_its_item_gets_a_warning():
    site, spider = shop(3)
    site.routes |= {"/p/3": html("Try again later"), "/": html(links(*(f"/p/{it}" for it in range(4))))}
    assert not spider.round() and "have no item" in spider.stderr


@pytest.mark.parametrize("rule", [PAGED, COUNTED])
def test_ties_in_the_order_delete_nothing(rule):
    site = listing(render=lambda ids: hits(ids, total=10))
    spider = Spider(site.url(), rule)
    assert not spider.round()
    site.broken[3] = hits([3, 5], total=10)
    assert spider.round() == spider.round() == {"listing_unstable"} and len(spider.table()) == 10
    site.broken.clear()
    assert not spider.round() and not spider.lines


def test_an_entry_that_every_page_promotes_holds_nothing_back():
    site = listing(render=lambda ids: hits([99, *ids]))
    spider = Spider(site.url(), PAGED)
    assert not spider.round()
    site.ids.remove(4)
    assert not spider.round() and spider.changes() == [("gone", 4)]


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_listing_that_has_shifted_is_read_again(is_killed):
    site = listing(render=lambda ids: hits(ids, total=len(site.ids)))
    spider = Spider(site.url(), PAGED if is_killed else COUNTED)
    assert not spider.round()
    usual, gate = site.routes["/"], Gate(hits([7, 8], total=9))
    site.routes["/"] = lambda it: gate(it) if it.query == "page=4" else usual(it)
    child = spider.start("--refresh")
    gate.wait()
    site.ids.remove(0)
    if is_killed:
        child.kill()
        child = spider.start("--refresh")
    gate.opened.set()
    child.finish()
    assert set(site.ids) <= spider.table().keys()
    assert not spider.round() and sorted(spider.table()) == site.ids


def test_a_broken_listing_keeps_items_without_a_key():
    site = listing()
    spider = Spider(site.url(), {name: it for name, it in PAGED.items() if name != "key"})
    assert not spider.round()
    site.broken[2] = NOT_FOUND
    assert spider.round() and len(spider.table()) == 10
    site.broken.clear()
    assert not spider.round() and len(spider.table()) == 10


def test_one_harmless_night_of_repeats_does_not_excuse_the_next():
    site = listing(6)
    spider = Spider(site.url(), PAGED)
    for ids in [range(6), [*range(6), 1, 6], range(7)]:
        site.ids = list(ids)
        assert not spider.round()
    site.ids[2] = 1
    assert spider.round() == {"listing_unstable"} and 2 in spider.table()
