"""A listing ends only on a page that looks like its end, and drift is a shortfall."""

from dataclasses import replace

import pytest

from kit import NOT_FOUND, Response, Site, html, json_response, redirect
from render.harness import Crawl
from tables.harness import FIELDS, HITS, PAGED, Spider, hits, listing, page_number

CARDS = {**PAGED, "each": {"css": "li.card"}, "fields": {"id": {"css": "i", "type": "number"}, "price": {"css": "b"}}}
FRAME = "<header>Shop</header>"


def cards(ids, name="card"):
    entries = "".join(f"<li class='{name} {'sold' * (it in (2, 3))}'><i>{it}</i><b>5</b>" for it in ids)
    return html(FRAME + (f"<ul class=grid>{entries}</ul>" if ids else "<p>No products</p>"))


OUTAGES = {
    "error": (PAGED, Response(status=500)),
    "not found": (PAGED, NOT_FOUND),
    "maintenance": (PAGED, html("Back soon")),
    "error object": (PAGED, json_response({"error": "busy"})),
    "cut": (PAGED, replace(hits([]), body='{"hits": [{"id"')),
    "hole": (PAGED, hits([])),
    "first page again": (PAGED, hits([0, 1])),
    "redirect": (PAGED, redirect("/sorry")),
    "redirect to the start": (PAGED, redirect("/")),
    "redirect out of scope": (PAGED, redirect("http://far.test/")),
    "html maintenance": (CARDS, html("<h1>Back soon</h1>")),
    "renamed entries": (CARDS, cards([6, 7], "tile")),
}


@pytest.mark.parametrize("outage", OUTAGES)
def test_a_broken_page_deletes_nothing(outage):
    rule, response = OUTAGES[outage]
    site = listing(render=cards if rule is CARDS else hits)
    site.routes["/sorry"] = html("Sorry")
    spider = Spider(site.url(), rule)
    assert not spider.round() and len(spider.lines) == 10
    site.broken[4] = response
    assert spider.round() and not spider.lines
    site.broken.clear()
    assert not spider.round() and not spider.lines


@pytest.mark.parametrize("end", [hits([]), NOT_FOUND, Response(status=204), hits([0, 1])])
def test_a_listing_may_shrink_however_it_ends(end):
    site = listing(render=lambda ids: hits(ids) if ids else end)
    spider = Spider(site.url(), PAGED)
    assert not spider.round()
    del site.ids[6:]
    assert not spider.round() and spider.changes() == [("gone", it) for it in range(6, 10)]
    assert not spider.round() and not spider.lines and "warning" not in spider.stderr


@pytest.mark.parametrize(
    ("expect", "response"),
    [({}, html("Back soon")), ({"total": {"json": "$.total"}}, hits([], total=0)), ({"page": {"json": "$.ok"}}, hits([], ok=False))],
)
def test_a_listing_that_stops_early_can_be_continued(expect, response):
    site = listing(render=lambda ids: hits(ids, total=10, ok=True))
    site.broken[3] = response
    spider = Spider(site.url(), {**PAGED, "expect": expect})
    assert spider.round() == {"listing_broken"}
    site.broken.clear()
    assert not spider.round(how="--retry-failed") and len(spider.items()) == 10


def test_a_renamed_next_link_deletes_nothing():
    site = listing(4, cards)
    rule = {name: it for name, it in CARDS.items() if name != "paginate"}
    spider = Spider(site.url(), {**rule, "follow": {"css": "a.next"}})
    for name in ("next", "more", "more", "next"):
        site.broken[1] = html(cards([0, 1]).body + f"<a class={name} href='?page=2'>Next</a>")
        assert bool(spider.round()) == (name != "next") and len(spider.table()) == 4


@pytest.mark.parametrize("response", [NOT_FOUND, redirect("/sorry")])
def test_a_listing_behind_an_ordinary_link_may_fail_once(response):
    site = Site({"/": html("<a href=/a>a</a><a href=/b>b</a>"), "/a": hits([1, 2]), "/b": hits([3, 4]), "/sorry": html("Sorry")})
    spider = Spider(site.url(), HITS)
    spider.file.write_text(spider.file.read_text().replace("true", "false"))
    assert not spider.round()
    site.routes["/b"] = response
    assert "gone_unconfirmed" in spider.round() and not spider.lines


def test_an_ignored_page_number_is_reported():
    assert Spider(listing().url(), {**PAGED, "paginate": {"param": "p"}}).round() == {"pagination_ignored"}


@pytest.mark.parametrize(
    "rule", [{**PAGED, "each": {"json": "$.hits[?@.id < 2 || @.id > 3]"}}, {**CARDS, "each": {"css": "li.card:not(.sold)"}}]
)
def test_filtered_entries_do_not_end_a_listing(rule):
    spider = Spider(listing(render=cards if "css" in rule["each"] else hits).url(), rule)
    assert not spider.round() and len(spider.lines) == 8


def test_a_next_link_passes_on_a_value_that_is_also_a_field():
    site = Site(default=lambda it: html(f"<p>{page_number(it)}</p><a href='?page={min(page_number(it) + 1, 4)}'>next</a>"))
    fields = {"id": {"css": ":scope"}, "part": {"template": "{{ carried.part }}"}}
    rule = {"name": "list", "each": {"css": "p"}, "fields": fields, "follow": {"css": "a", "rule": "list", "carry": ["part"]}}
    spider = Spider({"url": site.url("/{{ part }}"), "for": {"part": ["desks"]}, "rule": "list"}, rule)
    assert not spider.round() and [line["data"]["part"] for line in spider.lines] == ["desks"] * 4


def test_entries_that_share_a_page_get_a_warning():
    site = Site(default=hits([1, 2]))
    entries = {**HITS, "follow": {"url": "/one", "rule": "detail", "carry": ["id"]}}
    spider = Spider(site.url(), entries, {"name": "detail", "fields": {"id": {"template": "{{ carried.id }}"}}})
    assert not spider.round() and "different carried values" in spider.stderr


@pytest.mark.parametrize(
    ("change", "kinds"),
    [
        ({"each": {"json": "$.results[*]"}}, {"item_count"}),
        ({"when": "price > 9"}, set()),
        ({"fields": {**FIELDS, "cost": {"json": "$.cost"}}}, {"field_empty"}),
        ({"fields": {**FIELDS, "cost": {"json": "$.cost"}}, "expect": {"filled": {"cost": 0}}}, set()),
        ({"expect": {"items": {"min": 21}}}, {"item_count"}),
        ({"expect": {"items": {"max": 19}}}, {"item_count"}),
        ({"expect": {"items": {"min": 20, "max": 20}, "filled": {"price": "100%"}}}, set()),
    ],
)
def test_a_first_round_is_checked(change, kinds):
    assert Spider(Site({"/": hits(range(20))}).url(), {**HITS, **change}).round() == kinds


def test_a_field_that_halves_is_reported_until_it_is_accepted():
    site = listing(20)
    spider = Spider(site.url(), PAGED)
    assert not spider.round()
    site.broken = {number: hits([2 * number - 2, 2 * number - 1], None) for number in range(1, 8)}
    assert spider.round() == spider.round() == {"field_empty"}
    assert "6 of 20" in spider.shortfalls[0]["cause"]
    assert not spider.round("--accept-gone") and not spider.round()


def test_a_304_is_no_alarm():
    def tagged(page):
        return lambda it: Response(status=304) if it.headers["If-None-Match"] else replace(page, headers={"ETag": '"1"'})

    site = Site({"/": tagged(html("<a href=/a>a</a><a href=/b>b</a>")), "/a": tagged(hits([1])), "/b": hits([2])})
    spider = Spider(site.url(), {"name": "front", "follow": {"css": "a", "rule": "product"}}, HITS)
    assert not spider.round() and not spider.round() and "warning" not in spider.stderr
    assert [it["status"] for it in spider.records()].count(304) == 1 and spider.table() == {1: 5, 2: 5}


def test_maintenance_does_not_retire_the_target_of_a_permanent_redirect():
    routes = {"/": html("<a href=/a>a</a>"), "/a": replace(redirect("/a/"), status=301), "/a/": html("A")}
    site = Site(routes)
    job = Crawl(site.url(), "--refresh").run()
    site.routes = {"/": redirect("/sorry"), "/a": redirect("/sorry"), "/sorry": html("Sorry")}
    job.run()
    site.routes = routes
    assert [it["change"] for it in job.run().records() if it["url"] == site.url("/a/")] == ["new", "unchanged"]


@pytest.mark.parametrize("error", [html("Something went wrong"), redirect("/sorry")])
def test_an_error_page_with_status_200_deletes_nothing_while_it_is_listed(error):
    site = listing(4)
    site.routes["/sorry"] = html("Sorry")
    site.default = lambda request: html(f"<i>{request.path[1:]}</i><b>5</b>")
    entries = {"name": "list", "each": PAGED["each"], "fields": PAGED["fields"], "emit": False, "paginate": PAGED["paginate"]}
    product = {"name": "product", "key": ["id"], "fields": {"id": {"css": "i", "type": "number"}, "price": {"css": "b"}}}
    spider = Spider(site.url(), {**entries, "follow": {"url": "/{{ id }}", "rule": "product"}}, product)
    assert not spider.round()
    site.routes |= dict.fromkeys(["/2", "/3"], error)
    assert spider.round() == spider.round() == {"gone_unconfirmed"} and len(spider.table()) == 4
    site.ids.remove(3)
    assert spider.round() and spider.changes() == [("gone", 3)]
    assert not spider.round("--accept-gone") and spider.changes() == [("gone", 2)]
    assert not spider.round() and "have no item" in spider.stderr


def test_a_listing_that_redirects_to_a_page_that_is_read_already_deletes_nothing():
    site = Site({f"/{it}": html(f"<ul><li><i>{it}1</i><li><i>{it}2</i></ul>") for it in "ab"} | {"/home": html("Hello")})
    rule = {"name": "product", "each": {"css": "li"}, "key": ["id"], "fields": {"id": {"css": "i"}, "price": {"css": "i"}}}
    spider = Spider([site.url(it) for it in ("/home", "/a", "/b")], {**rule, "follow": {"css": "a"}})
    assert not spider.round()
    site.routes["/b"] = redirect("/home")
    for _ in range(3):
        assert "listing_broken" in spider.round() and len(spider.table()) == 4
    assert not spider.round("--accept-gone") and len(spider.table()) == 2


def test_pages_that_differ_only_in_their_links_are_no_end():
    site = listing(6, lambda ids: html("<ul>" + "".join(f"<li><b>5</b><a href=/{it}>More</a>" for it in ids)))
    site.default = lambda request: html(f"<i>{request.path[1:]}</i>")
    entries = {"name": "list", "each": {"css": "li"}, "fields": {"price": {"css": "b"}}, "emit": False, "paginate": PAGED["paginate"]}
    product = {"name": "product", "key": ["id"], "fields": {"id": {"css": "i"}, "price": {"template": "{{ carried.price }}"}}}
    spider = Spider(site.url(), {**entries, "follow": {"css": "a", "rule": "product", "carry": ["price"]}}, product)
    assert not spider.round() and len(spider.table()) == 6


@pytest.mark.parametrize(("variants", "more"), [(1, {"each": {"css": "p"}}), (2, {"each": {"css": "p"}}), (1, {"when": "price"})])
def test_an_error_in_the_layout_of_a_product_page_deletes_nothing(variants, more):
    def page(text):
        return html(f"<header><h1>Shop</h1></header><main>{text}</main>")

    site = Site({"/": html("".join(f"<a href={it}></a>" for it in range(1, 5)))})
    site.default = lambda request: page("".join(f"<p><i>{request.path}{it}</i><b>5</b></p>" for it in range(variants)))
    fields = {"id": {"css": "i"}, "price": {"css": "b"}, "name": {"css": "h1"}}
    front = {"name": "front", "follow": {"css": "a", "rule": "product"}}
    spider = Spider(site.url(), front, {"name": "product", "key": ["id"], "fields": fields, **more})
    assert not spider.round()
    site.routes["/2"] = page("Database error")
    assert spider.round() and spider.round() and len(spider.table()) == 4 * variants
    assert not spider.round("--accept-gone") and len(spider.table()) == 3 * variants


@pytest.mark.parametrize("error", [json_response({"error": "busy"}), redirect("/sorry")])
def test_expect_page_confirms_a_loss_only_on_a_page_that_its_rule_has_read(error):
    site = Site({"/": html("".join(f"<a href=p{it}></a>" for it in range(4))), "/sorry": html("Sorry")})
    site.default = lambda request: html(f"<main><i>{request.path}</i><b>5</b></main>")
    product = {"name": "product", "match": {"url": "/p"}, "key": ["id"], "fields": {"id": {"css": "i"}, "price": {"css": "b"}}}
    front = {"name": "front", "match": {"url": "/$"}, "follow": {"css": "a"}}
    spider = Spider(site.url(), front, {**product, "expect": {"page": {"css": "main"}}})
    assert not spider.round()
    site.routes["/p2"] = error
    assert spider.round() and spider.round() and len(spider.table()) == 4
    site.routes["/p2"] = html("<main>No longer sold</main>")
    assert not spider.round() and spider.changes() == [("gone", "/p2")]
