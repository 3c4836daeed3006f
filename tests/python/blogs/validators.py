"""A 304 is believed unless there is evidence against it."""

import json
from dataclasses import replace
from email.utils import parsedate_to_datetime

import pytest

from api.harness import three_nodes
from kit import Response, Site, dolomedes, html, wait_for
from render.harness import LOCAL, QUICK, Crawl, Output

APRIL = "Mon, 01 Apr 2024 10:00:00 GMT"
MAY = "Mon, 06 May 2024 10:00:00 GMT"


class Files(Crawl):
    """A crawl of a file server. With `has_tags`, that makes its ETags of date and size, as nginx does."""

    def __init__(self, date=MAY, has_tags=False):
        self.prices = dict.fromkeys(["/", "/a", "/b"], 199)
        self.dates = dict.fromkeys(self.prices, date)
        self.lastmod = {}
        self.has_tags = has_tags
        self.frozen_tag = None
        self.site = Site(dict.fromkeys(self.prices, self.answer))
        self.site.routes["/robots.txt"] = Response(f"Sitemap: {self.site.url('/map')}")
        self.site.routes["/map"] = self.sitemap
        self.downloads = []
        super().__init__(self.site.url())

    def sitemap(self, _):
        entries = [f"<url><loc>{self.site.url(path)}</loc><lastmod>{day}</lastmod></url>" for path, day in self.lastmod.items()]
        return Response(f"<urlset>{''.join(entries)}</urlset>", "application/xml")

    def answer(self, request):
        date, since = self.dates[request.path], request.headers["If-Modified-Since"]
        headers = {"Last-Modified": date}
        is_same = since and parsedate_to_datetime(since) >= parsedate_to_datetime(date)
        if self.has_tags:
            headers["ETag"] = f'"{parsedate_to_datetime(date).timestamp()}-3"'
            is_same = request.headers["If-None-Match"] == headers["ETag"]
        if self.frozen_tag:
            headers = {"ETag": self.frozen_tag}
            is_same = "If-None-Match" in request.headers
        if is_same:
            return Response(status=304, headers=headers)
        self.downloads.append(request.path)
        return html("<a href=a></a><a href=b></a>", self.prices[request.path], headers)

    def round(self, *more):
        """Returns the paths that were downloaded."""
        self.downloads = []
        child = self.start("--refresh", "--json", *more).finish()
        self.stderr = child.stderr
        self.shortfalls = [it["kind"] for it in json.loads(child.stdout)["shortfalls"]]
        return " ".join(sorted(self.downloads))

    def is_current(self, output=None):
        records = sorted((output or self).records(), key=lambda it: it["fetched_at"])
        titles = {it["url"]: it["title"] for it in records if it["title"]}
        return titles == {self.site.url(path): str(price) for path, price in self.prices.items()}


@pytest.mark.parametrize("has_tags", [False, True])
def test_a_sound_server_costs_one_download_for_each_change(has_tags):
    files = Files(APRIL, has_tags)
    files.lastmod = dict.fromkeys(files.prices, "2024-04-01")
    assert [files.round(), files.round(), files.round("--max-validator-age", "7d")] == ["/ /a /b", "", ""]
    for path in ("/", "/a"):
        files.prices[path], files.dates[path], files.lastmod[path] = 249, MAY, "2024-05-06"
    assert files.round() == "/ /a" and "warning" not in files.stderr
    assert [files.round(), files.round("--full"), files.round()] == ["", "/ /a /b", ""]
    assert files.is_current()


@pytest.mark.parametrize("date", ["Thu, 01 Jan 1970 00:00:01 GMT", "Fri, 01 Jan 2277 00:00:00 GMT"])
def test_an_impossible_date_hides_no_change(date):
    files = Files(date, has_tags=True)
    files.round()
    files.round()
    assert "warning" not in files.stderr
    files.prices["/b"] = 249
    files.round()
    assert files.is_current() and "304s are stale" in files.stderr and not files.shortfalls


def test_a_304_with_another_date_ends_the_trust_in_its_host():
    files = Files()
    files.round()
    files.prices |= {"/": 249, "/b": 249}
    files.dates["/b"] = APRIL
    assert "/b" in files.round() and "304s are stale" in files.stderr
    assert files.shortfalls == ["stale_answers"]
    assert files.round() == "/ /a /b"
    assert files.is_current() and not files.shortfalls


@pytest.mark.parametrize("path", ["/", "/b"])
@pytest.mark.parametrize(("per_host", "tag"), [(1, None), (4, None), (1, '"1"')])
def test_a_later_lastmod_counts_in_its_own_round(path, per_host, tag):
    files = Files()
    files.frozen_tag = tag
    files.lastmod = dict.fromkeys(files.prices, "2024-05-06")
    files.round()
    if tag:
        assert files.round() == ""
    files.prices[path], files.lastmod[path] = 249, "2024-06-01"
    files.round("--per-host", per_host)
    assert files.is_current() and "304s are stale" in files.stderr


def test_a_lastmod_that_always_moves_is_ignored_until_it_rests():
    files, downloads = Files(), []
    for day in (1, 2, 3, 4, 5, 5, 6):
        files.lastmod["/a"] = f"2024-06-0{day}"
        downloads.append(files.round())
    assert downloads[1:] == ["/a", "/a", "", "", "", "/a"]


@pytest.mark.parametrize("options", [["--full"], ["--max-validator-age", "1ms"]])
def test_the_options_find_a_change_without_evidence(options):
    files = Files()
    files.round()
    files.prices["/a"] = 249
    files.round(*options)
    assert files.is_current() and "304s are stale" in files.stderr
    assert files.round() == "/ /a /b"
    assert "add --refresh" in files.start("--full").finish(2).stderr


def test_a_weak_etag_allows_other_bytes():
    files = Files()
    files.frozen_tag = 'W/"1"'
    files.round()
    files.prices["/a"] = 249
    files.round("--full")
    assert files.is_current() and "warning" not in files.stderr and files.round() == ""


def test_a_session_that_ends_after_a_304_is_noticed():
    def log_in(request):
        if request.body:
            site.requests_left = 3
        return html("<i id=me></i>" if request.body else "<form method=post><input type=password name=p></form>")

    def page(request):
        site.requests_left -= "Cookie" in request.headers
        if site.requests_left < 0 or "Cookie" not in request.headers:
            return html("", "Visitor")
        if "If-None-Match" in request.headers:
            return Response(status=304)
        return html("<i id=me></i>" + "".join(f"<a href={it}></a>" for it in range(6)), "Member", {"ETag": '"1"'})

    site = Site({"/in": lambda it: replace(log_in(it), headers={"Set-Cookie": "s=1"}), "/robots.txt": Response()}, default=page)
    login = {"url": "/in", "password": "p", "success": {"css": "#me"}}
    job = Crawl(site.url(), "--refresh", "--middleware", json.dumps({"hosts": "127.0.0.1", "login": login})).run()
    site.requests_left = 0
    assert [record["title"] for record in job.run().records()] == ["Member"] * 7 + [None] * 7


def test_a_job_with_shards():
    files, nodes, export = Files(), three_nodes(), Output()

    def run(*command):
        files.downloads = []
        dolomedes("job", *command, "--data-dir", nodes[0].data).finish()
        return len(files.downloads)

    files.lastmod["/"] = "2024-05-06"
    run("submit", "--name", "a", "--seed", files.site.url(), "--shards", "2", "--full", "--wait", *LOCAL, *QUICK)
    assert run("refresh", "a", "--wait") == 3
    run("update", "a", "--unset", "full", "--max-validator-age", "7d")
    assert run("refresh", "a", "--wait") == 0
    files.prices["/"], files.lastmod["/"] = 249, "2024-06-01"
    run("refresh", "a", "--wait")
    run("export", "a", "--out", export.out)
    assert files.is_current(export)
    assert run("refresh", "a", "--wait") == 3


def test_an_update_applies_to_the_very_next_round():
    files, nodes = Files(), three_nodes()

    def job(*command):
        return dolomedes("job", *command, "--data-dir", nodes[0].data).finish()

    job("submit", "--name", "a", "--seed", files.site.url(), "--every", "1h", *LOCAL, *QUICK)
    wait_for("the first round", lambda: json.loads(job("show", "a", "--json").stdout)["pages"] == 3)
    job("update", "a", "--full")
    job("refresh", "a")
    wait_for("a full round", lambda: files.downloads.count("/") == 2)
