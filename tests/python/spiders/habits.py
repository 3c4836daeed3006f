"""What people expect of Python code: order, state, types, and requests that do not vanish."""

import asyncio
import base64
import logging
import random
import re
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from urllib.parse import parse_qsl
from zoneinfo import ZoneInfo

import attrs
import dolomedes
import pydantic
import pytest
from dolomedes import DolomedesError, IncompleteError, IncompleteWarning, Page, Request

from kit import Child, Response, Site, contains, html, links, redirect
from results.harness import ShopCluster
from spiders.package import LOCAL, directory, lamp, listing, names, pytestmark, shop  # noqa: F401
from tables.harness import Spider

RATES = {}
WHERE = {"name": re.compile("Lamp")}


def crawl(start, parse=None, **options):
    return dolomedes.crawl(start, parse, follow_only=True, **{**LOCAL, **options})


def data(run):
    return [item.data for item in run]


def test_a_refresh_goes_from_link_to_link_and_then_to_the_other_pages():
    def tagged(*targets):
        body = html(links(*targets) + "<b>1</b>", headers={"ETag": '"1"'})
        return lambda request: Response(status=304) if request.headers["If-None-Match"] else body

    site = Site({"/": html("<form method=post action=/region></form>"), "/region": html(links("/list", "/old"), headers={"Set-Cookie": "region=ch"})})
    site.routes |= {"/list": tagged("/p"), "/p": tagged(), "/old": tagged()}
    first = {"name": "first", "follow": {"submit": {"css": "form"}, "rule": "page"}}
    page = {"name": "page", "fields": {"n": {"css": "b"}}, "follow": {"css": "a", "rule": "page"}}
    spider, cluster = Spider(site.url(), first, page), ShopCluster(1)
    site.seeds = [site.url()]
    spider.round()
    cluster.submit(site, "--rules", spider.file, "--shards", 2, "--wait")
    site.routes["/region"] = html(links("/list"), headers={"Set-Cookie": "region=ch"})
    for refresh in [spider.round, lambda: cluster("job", "refresh", "shop", "--wait")] * 2:
        site.log.clear()
        refresh()
        assert [it.path for it in site.log if it.path != "/robots.txt"] == ["/", "/region", "/list", "/p", "/old"]
        assert [site.requests(path)[0].headers["Cookie"] for path in ("/", "/p")] == [None, "region=ch"]


@pytest.mark.parametrize(("broken", "status"), [("/", 500), ("/region", 500), ("/region", 404), ("/list", 500)])
def test_no_page_is_read_without_the_cookies_of_a_step_that_has_failed(broken, status):
    def product(request):
        return html(f"<i>{request.query}</i><b>{price if request.headers['Cookie'] else 99}</b>")

    chosen = Response(status=303, headers={"Location": "/list", "Set-Cookie": "region=ch"})
    routes = {"/": html("<form method=post action=/region></form>"), "/region": chosen, "/list": html(links("/p?1", "/p?2")), "/p": product}
    site, price = Site(dict(routes)), 5
    first = {"name": "first", "follow": {"submit": {"css": "form"}, "rule": "list"}}
    products = {"name": "list", "follow": {"css": "a", "rule": "product"}}
    fields = {"id": {"css": "i", "type": "number"}, "price": {"css": "b", "type": "number"}}
    spider = Spider(site.url(), first, products, {"name": "product", "key": ["id"], "fields": fields})
    assert not spider.round()

    site.routes[broken], price = Response(status=status), 6
    assert "listing_broken" in spider.round() and spider.table() == {1: 5, 2: 5}
    site.routes |= routes
    assert not spider.round(how="--retry-failed" if status == 500 else "--refresh") and spider.table() == {1: 6, 2: 6}
    assert not spider.round() and not spider.lines


def test_a_form_with_a_mebibyte_of_state_is_posted():
    state = base64.b64encode(random.Random(0).randbytes(1 << 20)).decode()
    site = Site({"/": html(f"<form method=post action=/next><input name=state value='{state}'></form>")})
    site.routes |= {"/next": redirect("/done"), "/done": html("<h1>Lamp</h1><b>1</b>")}

    def parse(page):
        return Request.from_response(page, lamp)

    assert names(crawl(site.url(), parse)) == ["Lamp"]
    assert names(crawl(Request(site.url("/next"), lamp, form={"state": state}), name="first")) == ["Lamp"]
    spider = Spider(site.url(), {"name": "a", "follow": {"submit": {"css": "form"}, "rule": "b"}}, {"name": "b", "fields": {"n": {"css": "b"}}})
    assert not spider.round() and not spider.round()
    assert [dict(parse_qsl(it.body.decode())) == {"state": state} for it in site.requests("/next")] == [True] * 4


def test_a_form_is_filled_as_in_a_browser():
    markup = """<form></form><form id=f action="find?old"><input name=q value=a><input name=off disabled><input type=checkbox name=no>
    <input type=radio name=r value=0 checked><input type=radio name=r checked><select name=s><option>one<option>two</select><input name=drop>
    <button name=go value=1></button><button name=go value=2></button></form><textarea form=f name=t>x\ny</textarea>"""
    request = Request.from_response(Page("http://a.test/", markup), formid="f", formdata={"q": "b", "drop": None}, clickdata={"value": "2"})
    assert (request.method, request.url) == ("GET", "http://a.test/find")
    assert request.describe(str)["form"] == [("r", "on"), ("s", "one"), ("go", "2"), ("t", "x\r\ny"), ("q", "b")]


def convert(page):
    logging.getLogger("shop").info("saw %s", "it")
    RATES["seen"] = 1
    return {"rate": RATES.get("CHF"), "name": WHERE["name"].pattern}


@pytest.mark.parametrize("in_process", [False, True])
def test_callbacks_see_the_values_of_the_script_and_log_to_it(in_process, capsys, caplog):
    caplog.set_level(logging.INFO)
    RATES.clear()
    RATES["CHF"] = 2
    run = dolomedes.crawl(shop().url(), convert, in_process=in_process, per_host=4, **LOCAL)
    assert [it["rate"] for it in data(run)] == [2] * 5 and caplog.messages == ["saw it"] * 5
    assert ("seen" in RATES, capsys.readouterr().err.count("has changed `RATES`")) == (in_process, not in_process)


def test_a_setting_reaches_a_callback_that_does_not_name_it():
    Path("settings.py").write_text("REGION = 'us'")
    Path("spider.py").write_text(f"""
import dolomedes, settings
def parse(page):
    return {{"region": getattr(settings, "REGION")}}
settings.REGION = "ch"
print(*dolomedes.crawl({shop().url("/p0")!r}, parse, **{LOCAL}))
""")
    contains(Child(sys.executable, "spider.py").finish().stdout, "'region': 'ch'")


def test_an_edited_pattern_gets_a_warning(capsys, monkeypatch):
    site = shop()
    for pattern, is_edited in [("Lamp", False), ("Lamp", False), ("Desk", True)]:
        monkeypatch.setitem(WHERE, "name", re.compile(pattern))
        crawl(site.url(), convert).wait()
        assert ("the earlier records stay" in capsys.readouterr().err) == is_edited


def test_crawls_are_kept_apart_or_the_user_is_told():
    site = shop()
    first, named, _ = runs = [crawl(site.url(f"/p{n}"), lamp, fresh=True, name="one" if n == 1 else None) for n in range(3)]
    assert [names(run) for run in runs] == [["Lamp 0"], ["Lamp 1"], ["Lamp 2"]] and names(named.current_items()) == ["Lamp 1"]
    with pytest.raises(DolomedesError, match="name="):
        first.to_pandas()
    Path("other.py").write_text(f"import dolomedes; dolomedes.crawl({site.url()!r}, fresh=True, **{LOCAL}).wait()")
    contains(Child(sys.executable, "other.py").finish().stderr, "fresh=True replaces")
    contains(Path("dolomedes-out/dolomedes-replaced/items.jsonl").read_text(), "Lamp 2")


def test_a_crawl_that_another_script_has_continued_is_still_saved():
    site = shop()
    call = f"dolomedes.crawl({site.url('/p0')!r}, parse, follow_only=True, fresh=len(sys.argv) > 1, **{LOCAL}).wait()"
    for name in ("a", "b"):
        Path(f"{name}.py").write_text(f"import dolomedes, sys\ndef parse(page): return {{'by': '{name}'}}\nif __name__ == '__main__': {call}")
        Child(sys.executable, f"{name}.py").finish()
    contains(Child(sys.executable, "b.py", "fresh").finish().stderr, "a.py, which fresh=True replaces")
    contains(Path("dolomedes-out/dolomedes-replaced/items.jsonl").read_text(), '"by":"a"')
    assert "replaces" not in Child(sys.executable, "b.py", "fresh").finish().stderr


def test_a_callback_without_items_has_an_empty_table_beside_the_others():
    @dolomedes.rule(fields={"price": float}, expect={"items": {"min": 0}})
    def offer(page):
        return None

    def parse(page):
        return [{"name": "Lamp"}, Request(page.urljoin("/p1"), offer)]

    run = crawl(shop().url("/p0"), parse, callbacks=[offer])
    assert [len(run.to_arrow(rule)) for rule in ("parse", "offer")] == [1, 0] and "price" in run.to_arrow("offer").column_names


def test_a_request_is_repeated_within_a_bound():
    def parse(page, until):
        yield {"repeats": page.repeats} if page.repeats == until else Request(page.url, repeat=True, carried={"until": until})

    site = Site(default=html("Wait"))
    with pytest.warns(IncompleteWarning, match="more than 100 times"):
        assert data(crawl([Request(site.url(f"/{it}"), carried={"until": it}) for it in (3, -1)], parse)) == [{"repeats": 3}]
    assert [len(site.requests(path)) for path in ("/3", "/-1")] == [4, 101]


def test_an_errback_gets_failures_until_they_end():
    site = shop(13)
    hidden = {f"/p{n}": site.routes.pop(f"/p{n}") for n in range(1, 13)}
    site.routes |= {"/spare": html("<h1>Spare</h1><b>1</b>"), "/robots.txt": Response("User-agent: *\nDisallow: /p12")}

    def parse(page):
        yield from page.follow_all(css="a", callback=lamp, errback=failed)

    def failed(page):
        yield {"status": page.status, "error": page.error}
        yield page.follow("/spare", lamp, carried={"why": "failure"})

    run = crawl(site.url(), parse)
    assert {tuple(it.values()) for it in data(run.current_items("failed"))} == {(404, "status_404"), (None, "robots")}
    assert names(run.current_items("lamp")) == ["Lamp 0", "Spare"]
    site.routes |= hidden
    assert data(crawl(site.url(), parse, refresh=True).current_items("failed")) == [{"status": None, "error": "robots"}]


def test_a_built_request_outside_the_scope_and_a_strict_run_without_items_fail():
    def parse(page):
        yield page.follow("http://link.test/")
        yield Request("http://built.test/")

    with pytest.raises(IncompleteError, match=r'(?s)built\.test.*scope="any" fresh=True'):
        crawl(shop().url(), parse, strict=True).wait()
    with pytest.raises(IncompleteError, match="1 no_items"):
        crawl(shop().url(), parse, strict=True, exclude="built", name="another").wait()


class Offer(pydantic.BaseModel):
    stock: int | None
    price: float
    day: date
    total: Decimal


@attrs.define
class Check:
    is_same: bool


@pytest.mark.parametrize("in_process", [False, True])
def test_types_survive(in_process):
    values = {1: [date(2027, 1, 2), "2027-01-02"], (2, Decimal("1.10")): datetime.now(UTC), "text": {None: Decimal("0.1")}}

    @dolomedes.rule(fields=Offer, expect={"items": {"min": 0}})
    async def parse(page):
        await asyncio.sleep(0)
        if page.css("h1"):
            yield Offer(stock=3, price=5, day=date(2027, 1, 2), total=Decimal("1.25"))
            yield page.follow("/", check, carried={"got": values})

    async def check(page, got):
        return Check(got == values)

    run = crawl(shop().url("/p0"), parse, in_process=in_process)
    assert data(run.current_items("check")) == [{"is_same": True}]
    assert run.to_arrow("parse")["total"].to_pylist() == [Decimal("1.25")]
    for each in run, crawl(shop().url(), parse, name="empty", strict=True):
        assert [str(kind)[:6] for kind in each.to_arrow("parse").schema.types] == ["int64", "double", "date32", "decima", "string"]
        assert [kind.kind for kind in each.to_pandas("parse").dtypes][:3] == ["i", "f", "M"]


def test_a_long_start_comes_from_a_generator():
    site = Site(default=html("<h1>Lamp</h1>"))

    def parse(page, row=None):
        return {"row": row}

    start = (Request(site.url(f"/{n}"), carried={"row": n}, priority=9 if n == 19_999 else 1) for n in range(20_000))
    assert data(crawl(start, parse, max_pages=1)) == [{"row": 19_999}]
    assert crawl((site.url(f"/{n}") for n in range(20_000)), parse, max_pages=1, fresh=True).wait().record["urls"] == 20_000


def test_each_night_yields_its_own_items_while_history_is_removed():
    site = shop()
    for _ in range(4):
        run = crawl(site.url(), listing, refresh=True, keep=1)
        assert len(names(run)) == len(names(run)) == 4
    assert len((run.out / "items.jsonl").read_text().splitlines()) == 8


def test_a_scraped_page_has_selectors(capsys):
    scraped = dolomedes.scrape(shop().url("/p1"), **LOCAL)
    assert scraped.css("h1::text").get() == next(lamp(scraped.page)).name == "Lamp 1" and not capsys.readouterr().err


def test_start_requests_that_are_merged_get_a_warning():
    def parse(page, row):
        return {"row": row}

    url = shop().url()
    with pytest.warns(RuntimeWarning, match="repeat=True"):
        assert len(data(crawl([Request(url, carried={"row": n}) for n in range(2)], parse))) == 1
    assert len(data(crawl([Request(url, carried={"row": n}, repeat=True) for n in range(2)], parse, fresh=True))) == 2


def test_carried_values_pass_a_redirect_whole_or_with_a_warning(capfd):
    def parse(page, value, row):
        return {"seen": repr(value)}

    value = {"z": datetime(2026, 7, 1, tzinfo=ZoneInfo("Europe/Paris")), "a": 1}
    site = Site({"/p": html("P")}, default=redirect("/p"))
    start = [Request(site.url(f"/{row}"), carried={"value": value, "row": row}) for row in range(2)]
    assert data(crawl(start, parse)) == [{"seen": repr(value)}]
    contains(capfd.readouterr().err, "which gets only the first")
