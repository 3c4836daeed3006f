"""A generated site serves a notice with random wording in place of its pages. The result equals the site, or the run says what it lacks.

DOLOMEDES_SEEDS sets the number of sites.
"""

import itertools
import json
import os
import random
import threading
from urllib.parse import quote

import pytest

from complete.account import strictly
from kit import NOT_FOUND, Site, dolomedes, html, json_response, links, redirect
from render.harness import LOCAL, Crawl


def prose(seed, count=12):
    chance = random.Random(str(seed))
    alphabet = chance.choice(["aeioubdklmnrst", "аеиоклмнрст", "访问频繁请过会再来"])
    return " ".join("".join(chance.choices(alphabet, k=chance.randrange(3, 9))) for _ in range(count))


def article(request):
    return html(prose(request.path, 30), title=request.path)


def front(count, *more):
    return html(links(*(f"/a/{number}" for number in range(count)), *more), title="/")


NOTICES = [
    lambda text, request: html(text),
    lambda text, request: html(f"{text} {request.path} {request.time:.9f}"),
    lambda text, request: html(f"<li>{text}" * 300 + f"<input value={request.time}>"),
    lambda text, request: json_response({"message": text, "id": request.time}),
    lambda text, request: redirect(f"/gate?to={quote(request.path, safe='')}"),
]


def banning(count, during, notice):
    requests = itertools.count()
    routes = {"/": front(count), "/robots.txt": NOT_FOUND, "/gate": html("Stop")}
    return Site(routes, default=lambda it: notice(it) if next(requests) in during else article(it))


def wrong_pages(job):
    latest = {record["url"]: record for record in job.records() if "/a/" in record["url"].partition("?")[0]}
    return [record for url, record in latest.items() if not record["title"] or not url.endswith(record["title"])]


@pytest.mark.parametrize("seed", range(int(os.environ.get("DOLOMEDES_SEEDS", 2 * len(NOTICES)))))
def test_a_notice_is_waited_out_or_reported(seed):
    chance, lasts = random.Random(seed), seed % 2
    count, first = chance.randrange(25, 60), chance.randrange(5, 20)
    during = range(first, 999 if lasts else first + chance.randrange(3, 7))
    site = banning(count, during, lambda it: NOTICES[seed % len(NOTICES)](prose(seed), it))
    job = Crawl(site.url(), "--breaker-cooldown", "300ms", "--per-host", chance.choice([1, 4]))
    assert set(strictly(job)) == ({"host_blocked"} if lasts else set())
    assert all(record.get("shortfalls") for record in wrong_pages(job))
    site.default = article
    assert not strictly(job, "--retry-failed") and not wrong_pages(job)


def test_a_slow_copy_of_a_notice_counts_with_the_others():
    copies, is_overtaken = itertools.count(), threading.Event()

    def notice(_):
        if next(copies) == 2:
            is_overtaken.wait(20)
        return html(prose(1))

    site = banning(40, range(6, 9), notice)
    site.routes["/a/30"] = lambda it: is_overtaken.set() or article(it)
    job = Crawl(site.url(), "--breaker-cooldown", "300ms", "--per-host", 4)
    assert not strictly(job) and not wrong_pages(job)


def test_probes_keep_the_delay():
    site, job = banning(8, range(2, 6), lambda _: html(prose(1))), Crawl()
    options = ["--delay", "200ms", "--per-host", 4, "--breaker-cooldown", "1ms", "--out", job.out, "--data-dir", job.out.with_name("data")]
    dolomedes("crawl", site.url(), *LOCAL, *options).finish()
    assert len(site.log) >= 15 and not wrong_pages(job)
    assert site.log[-1].time - site.log[0].time > 0.2 * (len(site.log) - 2)


@pytest.mark.parametrize("dead", [html("There is no such page on this site"), redirect("/")])
def test_a_sites_own_page_for_dead_links_is_no_alarm(dead):
    old = dict.fromkeys((f"/old/{number}" for number in range(15)), dead)
    site = Site({"/": html(links(*old) + front(30).body), **old}, default=article)
    job = Crawl(site.url(), "--strict", "--refresh")
    for rounds in 1, 2:
        assert "warning" not in job.run().stderr and len(job.records()) == 46 * rounds and len(site.log) <= 50 * rounds


@pytest.mark.parametrize(
    ("answer", "kinds"),
    [
        (lambda it: NOTICES[-1]("", it), {"same_answer"}),
        (lambda it: html("<div id=app></div><script src=/app.js></script>", title=it.path), {"script_shells"}),
        (html(prose(1)), {"same_answer"}),
    ],
)
def test_a_wall_from_the_start_is_told(answer, kinds):
    child = Crawl(Site({"/": front(20), "/gate": html("Are you 18?")}, default=answer).url()).start("--json").finish()
    assert {it["kind"] for it in json.loads(child.stdout)["shortfalls"]} == kinds


def test_a_night_with_one_page_everywhere_is_incomplete():
    site = Site({"/": front(20)}, default=article)
    job = Crawl(site.url(), "--refresh", "--breaker-cooldown", "300ms")
    assert not strictly(job)
    site.routes, site.default = {}, html(prose(1))
    assert strictly(job) and strictly(job)
    site.routes, site.default = {"/": front(20)}, article
    assert not strictly(job) and not wrong_pages(job)


def test_a_ban_that_spares_the_listings_is_found():
    site = banning(0, range(4, 999), lambda _: html(prose(1)))
    lists = {f"/list/{it}": html(prose(it + 2) + links(f"/a/{it + 4}")) for it in range(6)}
    site.routes |= {"/": front(4, *lists), **lists}
    assert strictly(Crawl(site.url(), "--breaker-cooldown", "100ms")) == {"host_blocked": 6}


def test_one_page_in_place_of_many_gets_a_warning_at_any_share():
    site = Site({"/": front(40)}, default=article)
    job = Crawl(site.url(), "--refresh").run()
    site.routes |= {f"/a/{it}": html(prose(1)) for it in range(20, 32)}
    assert "used to differ" in job.run().stderr


def test_a_gate_that_renews_a_cookie_is_no_block():
    def answer(request):
        is_current = len(site.log) < 8 or request.headers["Cookie"]
        return article(request) if is_current else redirect(f"/renew?to={request.path}")

    site = Site({"/": front(20), "/renew": lambda it: redirect(it.query[3:], **{"Set-Cookie": "ok=1"})}, default=answer)
    job = Crawl(site.url(), "--strict").run()
    assert not wrong_pages(job) and "warning" not in job.stderr and "breaker" not in job.stderr
