"""Encodings, feeds, paths that are not ASCII, short posts and CSV cells."""

import csv
import json

import pytest

from kit import Response, Site, dolomedes, html, json_response
from render.harness import crawl, json_lines, rule_file
from tables.harness import Spider

HEADING = {"name": "post", "fields": {"name": {"css": "h1"}}}
NEWS = "/%d0%bd%d0%be%d0%b2%d0%be%d0%b5/"


def mislabelled(markup):
    page = Response(markup.encode("cp1251"), "text/html; charset=utf-8", headers={"ETag": '"1"'})
    return Site({"/": lambda request: Response(status=304) if request.headers["If-None-Match"] else page})


def test_a_wrong_header_gives_way_to_the_page():
    spider = Spider(mislabelled("<meta charset=windows-1251><h1>Новое</h1>").url(), HEADING)
    assert not spider.round() and spider.data("post") == [{"name": "Новое"}]
    spider.records()[0].has(charset="windows-1251").has_note("the header names the charset UTF-8")


def test_undecodable_text_is_a_shortfall_until_the_encoding_is_set():
    spider = Spider(mislabelled("<h1>Новое</h1>").url(), HEADING, options=["--warc"])
    assert spider.round() == spider.round() == {"text_undecodable"}
    assert spider.items()[0]["errors"][0]["field"] == "name"
    assert not spider.round("--middleware", "{hosts: 127.0.0.1, encoding: cp1251}")
    assert spider.data("post")[-1] == {"name": "Новое"}
    child = dolomedes("extract", "--rules", spider.file, "--encoding", "cp1251", *spider.out.glob("warc/*.warc.gz"))
    assert json_lines(child.finish().stdout)[0]["data"] == {"name": "Новое"}
    assert "unknown encoding" in spider.start("--middleware", "{encoding: russian}").finish(2).stderr


def test_a_stray_byte_counts_only_in_the_output():
    spider = Spider(mislabelled("<h1>News</h1><p>© 2024").url(), HEADING)
    assert not spider.round()
    assert spider.round("--content", "text") == {"text_undecodable"}


def test_a_feed_leads_to_its_pages_and_files_and_tells_what_it_cannot():
    episodes = "".join(f"<item><link>/show</link><enclosure url='/{it}.mp3'/></item>" for it in (1, 2))
    feed = {"version": "https://jsonfeed.org/version/1.1", "items": [{"url": "/post"}, {"url": "http://["}]}
    site = Site({"/rss": Response(f"<b>Warning</b><rss>{episodes}</rss>", "application/rss+xml"), "/json": json_response(feed)}, default=html(""))
    assert "--assets fetches them" in crawl(site.url("/rss"), "--strict").stderr and not site.requests("/1.mp3")
    assert crawl(site.url("/rss"), "--assets").urls() == [site.url(it) for it in ("/1.mp3", "/2.mp3", "/rss", "/show")]
    (shortfall,) = crawl(site.url("/json")).record(site.url("/json"))["shortfalls"]
    assert site.requests("/post") and "1 entries of the feed" in shortfall["cause"]


@pytest.mark.parametrize("pattern", [NEWS, NEWS.upper(), "/новое/"])
def test_patterns_match_a_path_in_any_spelling(pattern):
    site = Site({"/": html(f"<h1>Home</h1><a href={NEWS}>News</a>"), NEWS: html("<h1>News</h1>")})
    assert crawl(site.url(), "--exclude", pattern).urls() == [site.url()]
    rules = rule_file({**HEADING, "match": {"url": pattern}})
    assert crawl(site.url(), "--include", pattern, "--rules", rules).data("post") == [{"name": "News"}]


@pytest.mark.parametrize(
    "layout",
    [
        "<main><article><header><h1>Closed</h1></header>{}</article></main><aside><div class=recent-comments>{}</div></aside>",
        "<main><article><h1>Closed</h1>{}</article><div id=sidebar>{}</div></main>",
        "<div class=post><h1>Closed</h1><div class=entry-content>{}</div></div><div class=col-md-4>{}</div>",
        "<main>{}</main><div class=widget-area>{}</div>",
    ],
)
def test_a_short_post_is_without_its_sidebar(layout):
    remarks = "<p>A reader of some other post wrote this remark, which is long enough to pass for running text.</p>" * 5
    (record,) = crawl(Site({"/": html(layout.format("<p>Back on Monday.</p>", remarks))}).url(), "--main-content").records()
    assert "Back on Monday." in record.text and "remark" not in record.text


def test_csv_counts_the_cells_that_it_alters_or_keeps_them():
    values = ["- boots\n- a net", "=" * 40_000, "plain", "-3"]
    site = Site({"/": json_response(values)})
    job = crawl(site.url(), "--rules", rule_file({"name": "a", "each": {"json": "$[*]"}, "fields": {"v": {"json": "$"}}}), "--refresh")

    def column(name):
        with open(job.out / name, encoding="utf-8-sig", newline="") as file:
            return [row["v"] for row in csv.DictReader(file)]

    assert "2 cells" in job.run("--sink", "csv").stderr
    assert "cells" not in job.run("--sink", "csv?exact=true").stderr
    assert column("csv/items/a.csv")[0] == "'- boots\n'- a net"
    assert column("csv/items/a.2.csv") == values
    warnings = dolomedes("items", job.out, "--format", "csv").finish().stderr
    assert "1 cells got an apostrophe" in warnings and "1 cells were cut" in warnings
    child = dolomedes("items", job.out, "--file", job.out / "t.csv", "--exact", "--json").finish()
    assert json.loads(child.stdout)["items"] == 4 and sorted(column("t.csv")) == sorted(values)


def test_a_seed_with_nofollow_names_the_remedy():
    url = Site({"/": html("<meta name=robots content='index, nofollow'><a href=log>Log</a>")}).url()
    assert "--ignore-robots" in crawl(url).stderr
    assert "nofollow" not in crawl(url, "--ignore-robots").stderr
    assert "warning" not in crawl(url, "--max-depth", "0").stderr
