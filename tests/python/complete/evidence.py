"""A result is complete only if nothing is known to be missing, doubled or falsified."""

import csv
import hashlib
import json

import pytest

from kit import Cluster, Response, Site, equal, html, json_response, links, redirect
from render.harness import LOCAL, json_lines, rule_file
from tables.harness import Postgres
from tasks.harness import Folder

PATHS = [f"/p/{number}" for number in range(12)]
FIELDS = {"name": {"css": "h1"}, "price": {"css": "b", "type": "number"}, "sku": {"css": "i"}}


def rules(**more):
    return ["--rules", rule_file({"name": "product", "match": {"url": "/p/"}, "fields": FIELDS, **more})]


def shop(menu=""):
    pages = {path: html(f"<h1>Desk {path}</h1><b>{100 + at}</b><i>S{at}</i>") for at, path in enumerate(PATHS)}
    return Site({"/": html(menu + links(*PATHS)), **pages})


def kinds(*arguments, folder=None):
    done = (folder or Folder()).fetch("crawl", *arguments, "--json", "--strict", code=None)
    found = sorted(shortfall["kind"] for shortfall in json.loads(done.stdout)["shortfalls"])
    equal(done.process.returncode, 3 if found else 0)
    return found


def test_a_moved_site_is_missing_unless_it_is_followed():
    old = Site(default=redirect(shop().url("/", "new.test")))
    equal((kinds(old.url("/", "old.test")), kinds(old.url("/", "old.test"), "--follow-moved-seeds")), (["moved_seeds"], []))


def test_a_gate_on_every_page_is_missing_until_it_is_accepted():
    folder, site = Folder(), Site({"/": html(links(*PATHS))}, default=html("<h1>Are you 18?</h1>"))
    equal([kinds(site.url(), "--refresh", *more, folder=folder) for more in ([], [], ["--accept-gone"], [])], [["same_answer"]] * 2 + [[]] * 2)


@pytest.mark.parametrize(("link", "expected"), [("/story?sid={}", ["links_merged"]), ("/{}?sid={}", []), ("http://other.test/?sid={}", [])])
def test_ids_that_look_like_sessions(link, expected):
    tokens = [hashlib.md5(path.encode()).hexdigest() for path in PATHS[:4]]
    site = Site({"/": html(links(*(link.format(token, token) for token in tokens)))}, default=lambda request: html(request.url))
    equal(kinds(site.url()), expected)


@pytest.mark.parametrize(("more", "flags", "expected"), [({}, [], ["twin_rows"]), ({"key": ["sku"]}, [], []), ({}, ["--fold-twins"], [])])
def test_twins_double_only_rows_without_a_key(more, flags, expected):
    site = shop()
    site.routes["/"] = html(links(site.url("/", "www.shop.test"), *PATHS))
    equal(kinds(site.url("/", "shop.test"), *rules(**more), *flags), expected)


@pytest.mark.parametrize(("other", "expected"), [("<h1>Lamp</h1><b>5</b>", ["key_shared"]), ("<h1>Desk on sale</h1><b>100</b>", []), ("<h1>Lamp</h1>", [])])
def test_a_shared_key_is_a_loss_if_the_items_are_different_things(other, expected):
    site = shop()
    site.routes["/p/5"] = html(f"{other}<i>S0</i>")
    equal(kinds(site.url(), *rules(key=["sku"])), expected)


def test_a_row_that_a_listing_has_left_behind():
    folder, site = Folder(), shop()
    entry = {"name": "entry", "each": {"css": "a"}, "emit": False, "fields": {"at": {"css": ":scope", "attr": "href"}}}
    entry["follow"] = [{"css": ":scope", "rule": "offer", "carry": ["at"]}]
    arguments = [site.url(), "--refresh", "--rules", rule_file(entry, {"name": "offer", "fields": {"at": {"carried": "at"}}})]
    equal(kinds(*arguments, folder=folder), [])
    site.routes["/"] = html(links(*PATHS[1:]))
    equal(kinds(*arguments, folder=folder), ["rows_left_over"])


@pytest.mark.parametrize(("switch", "cookie"), [("/to?currency=SEK", "currency=SEK"), ("/to?hl=sv-se", "locale=sv-SE")])
def test_a_link_switches_neither_currency_nor_language(switch, cookie):
    site = shop(links(switch))
    site.routes["/to"] = html("Done", headers={"Set-Cookie": f"{cookie}; Path=/"})
    equal((kinds(site.url()), {request.headers["Cookie"] for request in site.log}), ([], {None}))
    equal((kinds(site.url(switch), site.url()), site.log[-1].headers["Cookie"]), ([], cookie))


def test_a_probe_does_not_switch_the_currency_either():
    aliases = [f"/alias{name}" for name in "abcdefgh"]
    site = Site({"/": html(links("/to?currency=SEK", *aliases)), **dict.fromkeys(aliases, html("The same page", "Alias"))})
    site.routes["/to"] = html("Prices are in kronor now", headers={"Set-Cookie": "currency=SEK; Path=/"})
    equal(kinds(site.url(), "--per-host", 1), [])
    assert len(site.requests("/to")) > 1, "the switch was not probed"
    equal({request.headers["Cookie"] for request in site.log}, {None})


@pytest.mark.parametrize("added", [["--sink", "csv"], ["--content", "text"], ["--metadata"]])
def test_what_is_added_later_needs_a_round(added):
    folder, arguments = Folder(), [shop().url(), *rules(key=["sku"]), "--only-changes"]
    equal([kinds(*arguments, *more, folder=folder) for more in ([], added, added, [*added, "--refresh"])], [[], ["added_later"], ["added_later"], []])
    for path in folder.path.glob("dolomedes-out/csv/items/*.csv"):
        equal(len(path.read_text().splitlines()), 13)


def test_a_job_lacks_the_seeds_that_it_has_skipped():
    folder, site, cluster = Folder(), shop(), Cluster(1)
    for line, code in ("ftp://a.test/", 3), (site.url("/p/1"), 0):
        (folder.path / "seeds").write_text(f"{site.url('/p/0')}\n{line}\n")
        cluster("job", "submit", "--name", "shop", "--seeds", folder.path / "seeds", *LOCAL, "--wait", "--strict", code=code)


@pytest.mark.parametrize(
    ("text", "saved"),
    [("a well-known text, " * 5_000, None), ("b" * 32_750 + ", =1", "b" * 32_750 + ",' =1"), ("b" * 32_750 + "=cmd|x", "b" * 32_700 + "…")],
    ids=["prose", "after a comma", "at the limit"],
)
def test_csv_cuts_a_long_text_only_where_it_could_run_a_formula(text, saved):
    folder, site = Folder(), Site({"/": json_response({"text": text})})
    found = kinds(site.url(), "--rules", rule_file({"name": "row", "fields": {"text": {"json": "$.text", "trim": False}}}), "--save", "a.csv", folder=folder)
    with open(folder.path / "a.csv", encoding="utf-8-sig") as file:
        assert [row["text"] for row in csv.DictReader(file)] == [saved or text]
    equal(found, ["cells_cut"] if (saved or "").endswith("…") else [])


@pytest.mark.parametrize(("number", "expected"), [(1234567890123456789, ["table_differs"]), (10**18, []), (2**53, [])])
def test_a_rounded_integer_is_a_shortfall(number, expected):
    folder, site = Folder(), Site({"/": json_response({"id": number})})
    rule = rule_file({"name": "row", "fields": {"id": {"json": "$.id", "type": "number"}}})
    equal(kinds(site.url(), "--rules", rule, "--sink", Postgres().url, folder=folder), expected)
    equal(json_lines(folder.run("items").stdout)[0]["data"]["id"], number)


@pytest.mark.parametrize("key", [{"key": ["name"]}, {}])
def test_a_failed_download_is_tried_in_each_round(key):
    folder, site = Folder(), Site({"/": html("<h1>Desk</h1><img src=/desk.png>"), "/desk.png": Response(status=500)})
    fields = {"name": {"css": "h1"}, "image": {"css": "img", "type": "url", "download": True}}
    arguments = [site.url(), "--rules", rule_file({"name": "desk", "fields": fields, **key}), "--refresh", "--only-changes"]
    equal([kinds(*arguments, folder=folder) for _ in range(5)], [["status_500"]] * 5)

    site.routes["/desk.png"] = Response("picture", "image/png")
    site.log.clear()
    equal(([kinds(*arguments, folder=folder) for _ in range(2)], len(site.requests("/desk.png"))), ([[], []], 1))
    assert json_lines(folder.run("items").stdout)[0]["data"]["image"]


@pytest.mark.parametrize(("form", "step", "expected"), [("/list/{}", 1, ["listing_broken"]), ("/2026/s{}.html", 1, ["listing_broken"]), ("/list/{}", 7, [])])
def test_a_next_page_that_is_missing_breaks_its_listing(form, step, expected):
    site = Site({form.format(at): html(f"<li>{at}a<li>{at}b<a rel=next href={form.format(at + step)}>Next</a>") for at in (9 - step, 9)})
    rule = {"name": "entry", "each": {"css": "li"}, "fields": {"text": {"css": ":scope"}}, "follow": [{"css": "a"}]}
    equal(kinds(site.url(form.format(9 - step)), "--rules", rule_file(rule)), expected)
