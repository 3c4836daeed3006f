"""`dolomedes.scrape`, whose process serves several calls."""

import multiprocessing
import os
import socket
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import dolomedes
import pytest
from dolomedes import DolomedesError, IncompleteError, _scrape

from kit import Child, Response, Site, binary, cleanup, descendants, html, output_of, redirect, temporary_directory

LOCAL = {"delay": 0, "retry_delay": "10ms", "allow_net": ["127.0.0.0/8"]}
pytestmark = pytest.mark.filterwarnings("error::dolomedes.IncompleteWarning")


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cleanup.callback(_scrape.close_idle)


def lamps(count):
    return Site({f"/{number}": html(f"<h1>Lamp {number}</h1>") for number in range(count)})


def heading(url, **options):
    return dolomedes.scrape(url, **(LOCAL | options)).css("h1::text").get()


def scrapers():
    return [process for process in descendants() if "scrape --parent" in process.command and process.is_alive()]


def test_it_follows_redirects_and_names_a_failure():
    site = Site({"/": redirect("/new"), "/new": html("<h1>Lamp</h1><a href=/other>Other</a>")})
    page = dolomedes.scrape(site.url(), **LOCAL)
    assert (page.url, page.status, page.content.splitlines()[0]) == (site.url("/new"), 200, "# Lamp") and not os.listdir()
    with pytest.raises(DolomedesError, match="404"):
        dolomedes.scrape(site.url("/missing"), **LOCAL)
    with pytest.raises(DolomedesError, match="^concurrency must be"):
        dolomedes.scrape(site.url(), concurrency=0)
    with pytest.raises(DolomedesError, match="allow_net"):
        dolomedes.scrape(site.url())


def test_a_loop_keeps_the_crawl_delay_on_one_connection():
    site = lamps(3)
    site.routes["/robots.txt"] = Response("User-agent: *\nCrawl-delay: 0.4\nDisallow: /2")
    assert [heading(site.url(path)) for path in ("/0", "/1")] == ["Lamp 0", "Lamp 1"]
    with pytest.raises(DolomedesError, match="robots.txt disallows"):
        heading(site.url("/2"))
    heading(site.url("/0"))

    assert [request.path for request in site.log] == ["/robots.txt", "/0", "/1", "/0"]
    assert len({request.ends for request in site.log}) == 1
    assert all(later.time - earlier.time > 0.2 for earlier, later in pairwise(site.log[1:]))


def test_calls_share_no_cookies_or_logins():
    site = lamps(1)
    site.routes |= {"/sek": Response(status=302, headers={"Set-Cookie": "a=1", "Location": "/0"})}
    heading(site.url("/sek").replace("//", "//user:secret@"))
    heading(site.url("/0"))
    heading(site.url("/0"), header={"X-Team": "a"})
    sent = [{"cookie", "authorization", "x-team"} & set(map(str.lower, it.headers)) for it in site.requests("/0")]
    assert sent == [{"cookie", "authorization"}, set(), {"x-team"}]


def test_credentials_stay_with_the_site_of_their_call():
    first = lamps(1)
    second = Site({"/": redirect(first.url("/0"))}, address="127.0.0.2")
    for url in first.url("/0"), second.url():
        heading(url, header={"Authorization": "Bearer key"})
    assert [request.headers["Authorization"] for request in first.requests("/0")] == ["Bearer key", None]


def test_a_changed_file_applies_to_the_next_call():
    site, options = lamps(1), temporary_directory() / "options.toml"
    for agent in "first", "second":
        options.write_text(f'user-agent = "{agent}"')
        heading(site.url("/0"), config=options)
    assert [request.headers["User-Agent"] for request in site.requests("/0")] == ["first", "second"]


def test_an_unreachable_host_is_tried_again():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(DolomedesError, match="refused"):
            heading(f"http://127.0.0.1:{closed.getsockname()[1]}/")
    assert not scrapers()


def test_threads_forks_and_a_lost_process():
    site = lamps(40)
    urls, expected = [site.url(path) for path in site.routes], [f"Lamp {number}" for number in range(40)]
    with ThreadPoolExecutor(10) as threads:
        assert list(threads.map(heading, urls)) == expected
    kept = scrapers()
    assert 1 <= len(kept) <= _scrape.MAX_IDLE_PROCESSES

    with multiprocessing.get_context("fork").Pool(2) as forks:
        assert forks.map(heading, urls) == expected
        forks.close()
        forks.join()
    assert all(process.is_alive() for process in kept)

    for process in kept:
        process.signal(9)
    assert heading(urls[0]) == expected[0]


@pytest.mark.parametrize(
    ("response", "kind"),
    [
        (html('<div id=app></div><script src="/app.js"></script>'), "shells"),
        (Response("<p>" + "word " * 1_000, "text/html"), "body"),
    ],
)
def test_a_page_that_lacks_a_part_is_incomplete(response, kind):
    with pytest.raises(IncompleteError, match=kind):
        dolomedes.scrape(Site({"/": response}).url(), strict=True, max_body=1_000, **LOCAL)


def test_a_callback_gives_items_or_its_error():
    def parse(page):
        return {"name": page.css("h1::text")[0].get()}

    site = lamps(1)
    site.routes["/empty"] = html("<p>Nothing</p>")
    page = dolomedes.scrape(site.url("/0"), parse, **LOCAL)
    assert ([item.data for item in page.items], page.content) == ([{"name": "Lamp 0"}], "# Lamp 0")
    with pytest.raises(DolomedesError, match="IndexError"):
        dolomedes.scrape(site.url("/empty"), parse, **LOCAL)


def test_a_page_in_another_charset_has_selectors_beside_its_rules():
    site = Site({"/": Response("<h1>Café</h1>".encode("cp1252"), "text/html; charset=windows-1252")})
    page = dolomedes.scrape(site.url(), rules_text="rules: [{name: a, fields: {name: {css: h1}}}]", **LOCAL)
    assert page.items[0].data["name"] == page.css("h1::text").get() == "Café"


def test_a_shell_whose_data_gives_the_item_is_complete():
    site = Site({"/": html('<div id=app data-name=Lamp></div><script src="/app.js"></script>')})
    rules = "rules: [{name: a, fields: {name: {xpath: '//div/@data-name'}}}]"
    assert dolomedes.scrape(site.url(), rules_text=rules, strict=True, **LOCAL).items[0].data == {"name": "Lamp"}
    command = ["scrape", site.url(), "--allow-net", "127.0.0.0/8", "--delay", 0, "--strict"]
    assert "Lamp" in output_of(*command, "--rules-text", rules)
    assert "needs JavaScript" in Child(binary(), *command).finish(3).stderr


@pytest.mark.parametrize("option", [{"scope": "host"}, {"exclude": "/0"}, {"dry_run": True}])
def test_an_option_that_it_would_not_obey_is_refused(option):
    site = lamps(1)
    with pytest.raises(TypeError, match="use crawl"):
        heading(site.url("/0"), **option)
    assert not site.log
