"""A named crawl from its draft to its second round: `--name`, `--save`, `changes` and `--reextract`."""

import json
import os
import pty
import sqlite3
import subprocess

import openpyxl
import pytest

from kit import Response, Site, binary, contains, html, links, redirect
from render.harness import LOCAL, QUICK, json_lines, rule_file
from tasks.harness import Folder

DESK = {"name": "desk", "each": {"css": "li"}, "key": ["name"], "fields": {"name": {"css": "i"}, "price": {"css": "b", "type": "number"}}}


def listing(prices):
    return html("<ul>" + "".join(f"<li><i>{name}</i> <b>{price}</b></li>" for name, price in prices.items()) + "</ul>")


@pytest.mark.parametrize("options", [[], ["--only-changes"]])
def test_two_rounds_into_a_database_of_the_user(options):
    folder, site = Folder(), Site({"/": listing({"007": 1, "=Ash": 2, "Elm": 3, "Oak": 4})})
    database = sqlite3.connect(folder.path / "shop.db")
    database.execute("CREATE TABLE mine AS SELECT 1")
    command = ["crawl", site.url(), "--name", "shop", "--rules", rule_file(DESK), "--content", "text", "--save", "shop.db", "--refresh", *options]
    folder.fetch(*command)
    site.routes["/"] = listing(prices := {"007": 1, "=Ash": 2.5, "Oak": 4, "Yew": 5})
    folder.fetch(*command)
    assert dict(database.execute("SELECT name, price FROM desk, mine")) == prices
    folder.run("items", "shop", "-o", "shop.xlsx")
    assert dict(row[:2] for row in openpyxl.load_workbook(folder.path / "shop.xlsx")["desk"].values) == {"name": "price", **prices}

    *items, page = json_lines(folder.run("changes", "shop", "--json").stdout)
    assert {it["data"]["name"]: it["change"] for it in items} == {"=Ash": "changed", "Elm": "gone", "Yew": "new"}
    contains(page["diff"], "-Elm 3\n", "+Yew 5\n")
    contains(folder.run("changes", "shop").stdout, "price: 2 -> 2.5")
    folder.fetch(*command)
    assert not folder.run("changes", "shop").stdout

    database.executescript("DROP TABLE desk; CREATE TABLE Desk AS SELECT 1")
    contains(folder.run("items", "shop", "-o", "shop.db", code=1).stderr, "did not create")


def test_seeds_from_a_workbook_and_pages_as_a_table():
    folder, site, book = Folder(), Site({"/a,b": html("", "A"), "/c": html("", "C")}), openpyxl.Workbook()
    for row in [("Name", "URL", "Note"), ("A, Inc.", site.url("/a,b")), (), (None, site.url("/c"), "two\nlines")]:
        book.active.append(row)
    book.save(folder.path / "in.xlsx")
    folder.fetch("crawl", "--seeds", "in.xlsx", "--save", "out.json", "--strict")
    assert sorted(page["title"] for page in json.loads(folder.files()["out.json"])) == ["A", "C"]


def test_no_row_or_sheet_of_seeds_is_skipped_in_silence():
    folder, site, book = Folder(), Site({"/a": html(""), "/b": html("")}), openpyxl.Workbook()
    for row in [("#", "URL"), ("#N/A", site.url("/a")), ("#2", site.url("/b")), (3, "=B2")]:
        book.active.append(row)
    book.save(folder.path / "in.xlsx")
    contains(folder.fetch("crawl", "--seeds", "in.xlsx", "--strict", code=3).stderr, "a formula")
    assert site.requests("/a") and site.requests("/b")

    book.create_sheet("More").append(["a.test", "b.test"])
    book.save(folder.path / "in.xlsx")
    contains(folder.fetch("crawl", "--seeds", "in.xlsx", code=2).stderr, "`More`")


def test_sqlite_has_integers_and_no_rows_of_an_earlier_save():
    folder, site = Folder(), Site({"/": listing({"Oak": 4})})
    rules = rule_file(DESK, {"name": "page", "fields": {"title": {"css": "title"}}})
    for expected in [("4",)], []:
        folder.fetch("scrape", site.url(), "--rules", rules, "-o", "shop.db")
        assert sqlite3.connect(folder.path / "shop.db").execute("SELECT '' || price FROM desk").fetchall() == expected
        site.routes["/"] = html("Sold out", "Shop")


@pytest.mark.parametrize("column", ["note", '"note"', '"note" TEXT', "note TEXT NOT NULL DEFAULT 'none'"])
def test_sqlite_keeps_the_values_in_a_column_of_the_user(column):
    folder, site = Folder(), Site({"/": listing({"Oak": 4})})

    def save(fields, **expected):
        rules = rule_file({**DESK, "fields": {name: DESK["fields"][name] for name in fields}})
        return folder.fetch("scrape", site.url(), "--rules", rules, "-o", "shop.db", **expected)

    save(["name", "price"])
    database = sqlite3.connect(folder.path / "shop.db")
    database.executescript(f"ALTER TABLE desk ADD {column}; ALTER TABLE desk ADD loud AS (upper(name))")
    save(["name"])
    database.executescript("UPDATE desk SET note = 'ordered'")
    site.routes["/"] = listing({"Ash": 5})
    contains(save(["name"], code=1).stderr, "your column `note`")
    assert database.execute("SELECT loud, price, note FROM desk").fetchall() == [("OAK", None, "ordered")]


@pytest.mark.parametrize("remedy", ["--refresh", "--reextract"])
def test_edited_rules(remedy):
    folder = Folder()
    site = Site({"/": html(links("/old", "/twin", "/gone", "/no")), "/old": redirect("/list"), "/list": listing({"Oak": 4})})
    site.routes |= {"/twin": site.routes["/list"], "/robots.txt": Response("User-agent: *\nDisallow: /no")}
    command = ["crawl", site.url(), "--warc", "--strict", "--rules"]
    folder.fetch(*command, rule_file({**DESK, "fields": {"name": {"css": "i"}}}))
    site.log.clear()
    for _ in range(2):
        contains(folder.fetch(*command, rule_file(DESK), code=3).stdout, "rules_outdated", remedy)
    folder.fetch(*command, rule_file(DESK), remedy)
    assert [item["data"] for item in json_lines(folder.run("items").stdout)] == [{"name": "Oak", "price": 4}]
    assert bool(site.log) == (remedy == "--refresh")


def test_reextract_says_what_the_archive_lacks():
    folder, site = Folder(), Site({"/": listing({"Oak": 4}), "/Oak": listing({"Ash": 1})})
    folder.fetch("crawl", site.url(), "--warc", "--rules", rule_file(DESK))
    command = ["crawl", site.url(), "--warc", "--strict", "--rules", rule_file({**DESK, "follow": {"url": "/Oak"}})]
    contains(folder.fetch(*command, "--reextract", code=3).stdout, "not_archived")
    assert not site.requests("/Oak")
    folder.fetch(*command, "--retry-failed")


@pytest.mark.parametrize("answer", ["", "y"])
def test_a_terminal_is_asked_before_seeds_join_another_crawl(answer):
    folder, second = Folder(), Site({"/": html("Second")})
    folder.fetch("crawl", Site({"/": html("First")}).url())
    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    done = subprocess.run([binary(), "crawl", second.url(), "-q", *LOCAL, *QUICK], cwd=folder.path, stdin=terminal, stderr=terminal, check=False)
    assert b"[y/N]" in os.read(keyboard, 4096)
    assert (done.returncode == 0) == bool(second.log) == bool(answer)


@pytest.mark.parametrize("start", ["/", "/product/0"])
@pytest.mark.parametrize("sale", ["<del><span class=amount>$99.00</span></del> <ins>{}</ins>", "<span class='amount was'>$99.00</span> {}"])
def test_a_draft_gives_each_product_once_with_its_current_price(start, sale):
    def price(n):
        return (sale if n in (3, 6) else "{}").format(f"<span class=amount>${20.5 + n:.2f}</span>")

    def cards(numbers):
        return "<ul>" + "".join(f"<li class={'hero' if n == 2 else 'card'}><a href=/product/{n}><h2>Desk {n}</h2></a>{price(n)}</li>" for n in numbers) + "</ul>"

    pager = "<a href=/page/1>1</a> <a href=/page/2>2</a>"
    routes = {"/": html(f"<h1>Desks</h1>{cards(range(4))}{pager}"), "/page/2": html(f"<h1>Desks</h1>{cards(range(4, 8))}{pager}")}
    for n in range(8):
        routes[f"/product/{n}"] = html(f"{links('/')}<h1>Desk {n}</h1><p class=price>{price(n)}</p>{cards((n + k) % 8 for k in (1, 2, 3))}")
    folder, url = Folder(), Site(routes).url(start)
    draft = folder.run("rules", "init", url, "--example", "name=Desk 0", "--example", "price=20.50", *LOCAL, "--delay", "0")
    contains(draft.stderr, "Desk 4" if start == "/" else "Desk 3")
    folder.fetch("crawl", url, "--rules-text", draft.stdout, "--strict")
    rows = sorted((item["data"]["name"], item["data"]["price"]) for item in json_lines(folder.run("items").stdout))
    assert rows == [(f"Desk {n}", 20.5 + n) for n in range(8)]
