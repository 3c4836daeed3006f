"""`scrape` and `map`."""

import json

import openpyxl
import pytest

from kit import Response, Site, contains, each_once, html, links, redirect
from render.harness import json_lines, rule_file
from tasks.harness import Folder

ARTICLE = html(f"<nav><a href=/menu>Menu</a></nav><main><h1>Pond</h1><p>{'The <b>spider</b> waits at the edge. ' * 30}</p></main>")
TABLE = """<table><tr><td>layout</table><table><tr><th rowspan=2>No.<th colspan=2>Legs<tr><th>left<th>right
<tr><td rowspan=2>007<td>4<td>=1+1<tr><td colspan=2>none</table>"""
ROWS = [("No.", "Legs left", "Legs right"), ("007", "4", "=1+1"), ("007", "none", "none")]


@pytest.mark.parametrize(
    ("options", "present", "absent"),
    [
        ([], "**spider**", "Menu"),
        (["--whole-page"], "[Menu]", "<b>"),
        (["--as", "text"], "The spider", "Menu"),
        (["--as", "html"], "<b>spider", "**"),
        (["--as", "links"], "/menu\n", "spider"),
        (["--json"], '"markdown":"# Pond', "<b>"),
    ],
)
def test_formats(options, present, absent):
    folder = Folder()
    contains(folder.fetch("scrape", Site({"/": ARTICLE}).url(), *options, "--strict").stdout, present, but_not=[absent])
    assert folder.is_clean()


def test_a_failed_page_is_told_and_the_others_are_printed():
    answers = iter([Response(status=503), ARTICLE])
    site = Site({"/": lambda _: next(answers), "/robots.txt": Response("User-agent: *\nDisallow: /no")})
    rules = rule_file({"name": "page", "fields": {"heading": {"css": "h1"}}})
    done = Folder().fetch("scrape", *site.urls("/gone", "/no", "/"), "--rules", rules, code=1)
    assert [item["data"] for item in json_lines(done.stdout)] == [{"heading": "Pond"}]
    contains(done.stderr, "404", "robots.txt", "2 of 3")


def test_a_table_with_spans():
    folder, url = Folder(), Site({"/": html(TABLE)}).url()
    folder.fetch("scrape", url, "--table", "2", "-o", "t.xlsx")
    contains(folder.fetch("scrape", url, "--table", "3", "-o", "t.xlsx", code=1).stderr, "number 2")
    sheet = openpyxl.load_workbook(folder.path / "t.xlsx").active
    assert (list(sheet.values), sheet["C2"].data_type) == (ROWS, "s")
    folder.fetch("scrape", url, "--table", "2", "-o", "t.json")
    assert json.loads(folder.files()["t.json"]) == [dict(zip(ROWS[0], row, strict=True)) for row in ROWS[1:]]


@pytest.mark.parametrize("command", [["scrape"], ["map"], ["check"], ["download", "-o", "copy"]])
def test_the_guard_holds_and_no_option_is_ignored(command):
    site = Site({"/": ARTICLE})
    contains(Folder().run(*command, site.url(), code=1).stderr, "--allow-net")
    contains(Folder().fetch(*command, site.url(), "--warc", code=2).stderr, "does not take --warc")
    assert not site.log


def test_map():
    folder = Folder()
    site = Site({"/": html(links("/a", "/old", "/gone")), "/a": html(links("/b")), "/b": html("B"), "/c": html("C"), "/old": redirect("/b")})
    site.routes["/sitemap.xml"] = Response(f"<urlset><url><loc>{site.url('/c')}</loc></url></urlset>", "text/xml")
    each_once(folder.fetch("map", site.url(), "--quick").stdout.split(), site.urls("/", "/a", "/old", "/gone", "/c"))
    assert not site.requests("/a")
    each_once(folder.fetch("map", site.url(), "--strict").stdout.split(), site.urls("/", "/a", "/b", "/c"))
    assert folder.is_clean()
