"""The Python package and its handler, in this process."""

import csv
import json
import os
import re
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from datetime import UTC, date, datetime
from pathlib import Path

import dolomedes
import pyarrow.parquet
import pytest
from dolomedes import DolomedesError, IncompleteError, IncompleteWarning, Request

from api.harness import serve
from kit import Child, Gate, Process, Response, Site, contains, html, links, output_of, wait_for
from kit.process_tree import all_processes

ROOT = Path(__file__).parents[3]
LOCAL = {"delay": 0, "retry_delay": "10ms", "allow_net": ["127.0.0.0/8"], "quiet": True}
pytestmark = pytest.mark.filterwarnings("error::dolomedes.IncompleteWarning")


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "node/python"))


def shop(count=4):
    routes = {f"/p{n}": html(f"<h1>Lamp {n}</h1><b>{n}.5</b>") for n in range(count)}
    return Site({"/": html(f"<nav>Shop</nav>{links(*routes)}"), **routes})


def names(items):
    return sorted(item.data["name"] for item in items)


def test_the_examples_of_the_manual_run():
    card = '<div class=product><h2>{0}</h2><a href="/p{0}">More</a></div>'
    site = Site({"/": html(card.format(1) + '<a class=next href="/2">Next</a>'), "/2": html(card.format(2))})
    site.routes |= {f"/p{n}": html(f"<b class=sku>{n}</b><b class=price>{n}.5</b>") for n in (1, 2)}
    blocks = re.findall(r"```python\n(import dolomedes\n.*?)```", (ROOT / "README.md").read_text() + (ROOT / "docs/python.md").read_text(), re.DOTALL)
    assert len(blocks) == 2
    for number, block in enumerate(blocks):
        script = block.replace('"https://shop.example/"', f'"{site.url()}"').replace("parse=parse", 'parse=parse, delay=0, allow_net="127.0.0.0/8"')
        os.mkdir(str(number))
        ended = subprocess.run([sys.executable, "-c", script], cwd=str(number), capture_output=True, text=True, check=True)
        contains(ended.stdout, "'name': '1'", "'name': '2'")
        contains(ended.stderr, "complete", but_not=["warning", "incomplete"])


def test_values_and_requests_arrive_unchanged():
    legacy = Response("<base href=/a/><h1>Grüße €</h1>".encode("cp1252"), "text/html; charset=iso-8859-1", headers={"X-Id": "7"})
    site = Site({"/": legacy, "/a/form": Response('{"n": 1}', "application/json")})
    values = {"z": 0.1 + 0.2, "a": 2**63 + 1, "text": " {{ url }}\n😀 ", "empty": [], "none": None}

    def parse(page):
        yield {**values, "day": date(2027, 1, 2), "h1": page.css("h1::text").get(), "id": page.headers["x-id"]}
        yield page.follow("form", answer, form={"q": ["a b", "é"]}, carried={"step": 1})
        yield page.follow("form", answer, method="PUT", body="{{ raw }}", headers={"Content-Type": "text/plain"}, carried={"step": 2})
        yield page.follow("mailto:nobody@example.com")

    def answer(page, step):
        return {"step": step, "n": page.json()["n"], "css": page.css("p").get()}

    start = [site.url(), Request(site.url("/a/form"), answer, json={"a": "{{ 😀\u2028"}, carried={"step": 0})]
    items = sorted((item.data for item in dolomedes.crawl(start, parse, follow_only=True, **LOCAL)), key=lambda data: data.get("step", -1))
    assert json.dumps(items[0]) == json.dumps({**values, "day": "2027-01-02", "h1": "Grüße €", "id": "7"})
    assert items[1:] == [{"step": step, "n": 1, "css": None} for step in range(3)]
    posts = [(it.method, it.headers["Content-Type"], it.body) for it in site.log if it.method != "GET"]
    assert sorted(posts) == [
        ("POST", "application/json", json.dumps({"a": "{{ 😀\u2028"}, separators=(",", ":")).encode()),
        ("POST", "application/x-www-form-urlencoded", b"q=a+b&q=%C3%A9"),
        ("PUT", "text/plain", b"{{ raw }}"),
    ]


def test_after_a_fix_only_the_failed_pages_are_repeated():
    site = shop()

    def spider(broken):
        def parse(page):
            if name := page.css("h1::text").get():
                yield {"name": name}
                yield {}[name] if name == broken else None

        return parse

    run = dolomedes.crawl(site.url(), spider("Lamp 2"), **LOCAL)
    with pytest.warns(IncompleteWarning, match=r"1 callback_failed: `parse`: KeyError: 'Lamp 2' \(package.py, line"):
        assert names(run) == ["Lamp 0", "Lamp 1", "Lamp 3"]
    contains(next(page for page in run.pages() if page.error).record["notes"][1], "Traceback", "KeyError")
    with pytest.raises(IncompleteError):
        dolomedes.crawl(site.url(), spider(None), strict=True, **LOCAL).wait()
    site.log.clear()
    run = dolomedes.crawl(site.url(), spider(None), retry_failed=True, **LOCAL)
    assert names(run) == [f"Lamp {n}" for n in range(4)] and run.summary.complete
    assert [request.path for request in site.log if request.path != "/robots.txt"] == ["/p2"]


def test_a_worker_that_hangs_dies_or_prints_costs_an_attempt(tmp_path):
    site = shop(5)

    def parse(page):
        name = page.css("h1::text").get()
        mark = tmp_path / str(name)
        is_first = not mark.exists()
        mark.write_text(str(os.getpid()))
        print('{"dolomedes": 1}')
        os.write(1, b"no line end")
        if name == "Lamp 0" and is_first:
            time.sleep(600)
        if name == "Lamp 1" and is_first or name == "Lamp 4":
            os._exit(3)
        if name:
            yield {"name": name}

    run = dolomedes.crawl(site.url(), parse, handler_timeout="3s", max_attempts=2, **LOCAL)
    with pytest.warns(IncompleteWarning, match="1 handler_failed"):
        assert names(run) == [f"Lamp {n}" for n in range(4)]
    assert [len(site.requests(f"/p{n}")) for n in range(5)] == [2, 2, 1, 1, 2]
    workers = {int(mark.read_text()) for mark in tmp_path.glob("Lamp*")}
    wait_for("the workers' end", lambda: not any(it.is_alive() for it in all_processes() if it.pid in workers))


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_no_process_outlives_the_script(number):
    site = shop()
    Path("spider.py").write_text(f"""
import dolomedes, pathlib, re, signal, subprocess
# The tests may run in the background, where SIGINT is ignored.
signal.signal(signal.SIGINT, signal.default_int_handler)
def parse(page):
    subprocess.Popen(["sleep", "600"])
    pathlib.Path("busy").touch()
    re.match("(a+)+$", "a" * 99 + "b")
list(dolomedes.crawl({site.url()!r}, parse, **{LOCAL}))
""")
    script = Child(sys.executable, "spider.py")
    wait_for("the callback", Path("busy").exists)
    processes = script.descendants()
    assert len(processes) >= 4
    script.process.send_signal(number)
    wait_for("the end", lambda: not script.is_running() and not any(map(Process.is_alive, processes)), timeout=50)


def test_items_come_before_the_end_and_again_after_a_break():
    site = shop(2)
    gate = site.routes["/p1"] = Gate(site.routes["/p1"])

    def parse(page):
        return [{"name": name} for name in page.css("h1::text").getall()]

    for item in dolomedes.crawl(site.url(), parse, **LOCAL):
        assert item.data == {"name": "Lamp 0"}
        gate.opened.set()
        break
    assert names(dolomedes.crawl(site.url(), parse, **LOCAL)) == ["Lamp 0", "Lamp 1"]
    assert len(site.requests("/p0")) == 1


@dataclass
class Lamp:
    name: str
    price: float | None


def listing(page):
    yield from page.follow_all(css="a", callback=lamp)


@dolomedes.rule(key="name", fields=Lamp)
def lamp(page):
    yield Lamp(page.css("h1::text").get(), page.css("b::text").get())


def test_keys_rounds_sinks_and_archives_work_with_callbacks():
    site = shop()
    options = {"follow_only": True, "sink": ["csv", "parquet"], "warc": True, "only_changes": True, **LOCAL}
    assert len(list(dolomedes.crawl(site.url(), listing, **options))) == 4
    assert sorted(pyarrow.parquet.read_table(next(Path("dolomedes-out").rglob("*lamp*/*.parquet")))["price"].to_pylist()) == [0.5, 1.5, 2.5, 3.5]
    Path("rules.yaml").write_text("rules: [{name: lamp, call: lamp}]")
    Path("lamps.py").write_text("from os import system\ndef lamp(page):\n    return {'name': page.css('h1::text').get()}")
    handler = ["--handler", f"{sys.executable} -m dolomedes lamps.py"]
    extracted = output_of("extract", "--rules", "rules.yaml", *handler, *Path("dolomedes-out").glob("warc/*.gz"))
    assert extracted.count("Lamp") == 4
    del site.routes["/p0"]
    site.routes["/p1"] = html("<h1>Lamp 1</h1><b>9</b>")
    run = dolomedes.crawl(site.url(), listing, refresh=True, accept_gone=True, **options)
    assert sorted((item.change, item.data) for item in run) == [("changed", {"name": "Lamp 1", "price": 9}), ("gone", {})]
    assert sorted(run.to_pandas()["price"]) == sorted(run.to_arrow()["price"].to_pylist()) == [2.5, 3.5, 9]
    *first_round, changed, gone = run.changes()
    assert (len(first_round), gone.change, changed.fields) == (4, "gone", {"price": {"old": 1.5, "new": 9}})
    assert list(run.changes(changed.cursor)) == [gone] and [it.data["price"] for it in run.history(changed.url)] == [1.5, 9]
    site.routes["/"] = html("Maintenance")
    with pytest.warns(IncompleteWarning, match="listing_broken"):
        assert list(dolomedes.crawl(site.url(), listing, refresh=True, **options)) == []


def test_undeclared_fields_have_drift_and_reach_a_table():
    site = shop(12)

    def parse(page):
        if name := page.css("h1::text").get():
            yield {"name": name, "price": page.css("b::text").get()}

    dolomedes.crawl(site.url(), parse, sink="csv", **LOCAL).wait()
    with next(Path("dolomedes-out").rglob("parse.csv")).open(encoding="utf-8-sig") as file:
        assert len({json.loads(row["_data"])["name"] for row in csv.DictReader(file)}) == 12
    site.routes |= {f"/p{n}": html(f"<h1>Lamp {n}</h1>") for n in range(12)}
    with pytest.warns(IncompleteWarning, match="`price` has a value in 0 of 12"):
        dolomedes.crawl(site.url(), parse, sink="csv", refresh=True, **LOCAL).wait()


def test_a_callback_reads_the_rendered_page():
    site = Site({"/": html("<script>document.write('<h1>La' + 'mp</h1>')</script>")})

    def parse(page):
        return {"name": page.css("h1::text")[0].get()}

    assert names(dolomedes.scrape(site.url(), parse, render="auto", **LOCAL).items) == ["Lamp"]


@pytest.mark.parametrize(
    ("options", "error", "text"),
    [
        ({"dely": 0}, TypeError, "did you mean delay"),
        ({"delay": 2}, TypeError, "delay='2s'"),
        ({"concurrency": 0}, DolomedesError, "^concurrency must be"),
        ({"parse": lambda page: None}, TypeError, "with a name"),
        ({"rules_text": "rules: [{name: a, call: shop.parse}]"}, DolomedesError, 'handler="shop=COMMAND"'),
        ({"rules_text": "rules: [{name: a, call: system}]", "callbacks": [lamp]}, DolomedesError, "no function `system`, only: lamp"),
        ({"rules_text": "rules: [{name: a, call: a}]", "handler": "exit 1"}, DolomedesError, "does not start"),
    ],
)
def test_a_mistake_is_named_before_any_request(options, error, text):
    site = shop()
    with pytest.raises(error, match=text):
        dolomedes.crawl(site.url(), **{**LOCAL, **options}).wait()
    assert not site.log


def test_only_the_operator_names_a_handler():
    server, site = serve(), shop()
    server.call("PUT", "/v1/jobs/a", {"seeds": [site.url()], "options": {"handler": ["touch ran"]}}).refused(400, "handler")
    job = dolomedes.Cluster(server.url).submit("lamps", site.url(), listing, handler="shop")
    with pytest.raises(DolomedesError, match="--handler shop=COMMAND"):
        job.wait()
    assert not site.log


def test_a_retry_and_a_renamed_callback_bring_back_no_old_items():
    site = shop(2)

    def spider(name):
        def detail(page):
            yield {"name": page.css("h1::text").get()}

        def parse(page):
            yield from page.follow_all(css="a", callback=detail)

        detail.__name__ = name
        return parse

    dolomedes.crawl(site.url(), spider("old"), follow_only=True, **LOCAL).wait()
    site.routes["/p0"] = html("<h1>Desk</h1>")
    for options in [{"refresh": True}, {"retry_failed": True}]:
        run = dolomedes.crawl(site.url(), spider("new"), follow_only=True, **options, **LOCAL)
        assert names(run) == ["Desk", "Lamp 1"]
    with pytest.warns(RuntimeWarning, match="2 items of the former callback old"):
        assert names(run.current_items()) == ["Desk", "Lamp 1"]


def test_a_page_that_is_read_twice_and_a_rounded_id_or_time_get_warnings(capsys):
    @dolomedes.rule(fields={"id": int, "at": datetime})
    def parse(page, step=0):
        yield {"id": 2**60 + 1, "at": datetime(2026, 1, 2, 3, 4, 5, 678901, UTC)}
        yield from page.follow_all(css="a", carried={"step": step + 1})

    dolomedes.crawl(shop(1).url(), parse, sink="parquet", **LOCAL).wait()
    contains(capsys.readouterr().err, "its items come twice", f"rounds the integer {2**60 + 1}", "cuts the time 2026-01-02T03:04:05.678901")


def test_a_table_has_the_fields_that_only_some_items_have():
    rows = [{"number": number} | ({f"only{number}": "x"} if number % 333 == 0 else {}) for number in range(1_000)]
    items = [dolomedes.Item(f"/{row['number']}", row, "a", "", [], None, {}) for row in rows]
    table = dolomedes.to_arrow(items).to_pylist()
    assert [{name: value for name, value in row.items() if value is not None} for row in table] == [it.data | {"_url": it.url} for it in items]
