"""What is not followed on a guess, or not offered by the site, is named in the verdict, and does not fail `--strict`."""

import itertools
import json

import pytest

from complete.account import strictly
from complete.notices import article, front, prose
from kit import Cluster, Response, Site, contains, html, links, redirect
from render.harness import LOCAL, QUICK, Crawl
from tables.harness import page_number

LOGIN = ["--header", "Cookie: session=c0ffee42"]


def kinds(shown):
    return [[it["kind"] for it in shown[key]] for key in ("not_followed", "not_offered")]


def omitted(job, *more):
    return kinds(json.loads(job.start("--strict", "--json", *more).finish().stdout))


def test_a_crawl_and_a_job_name_them():
    site = Site({"/": html(links("/login", "/basket?add-to-cart=1")), "/login": Response(status=401)})
    line = "complete; not followed, on a guess: actions (1 page); not offered by the site: sign_in_pages (1 page)\n"
    contains(Crawl(site.url(), "--strict").start().finish().stdout, line, f"such as on {site.url('/login')}\n    give the crawl a login")
    cluster = Cluster(1)
    assert line in cluster("job", "submit", "--name", "a", "--seed", site.url(), "--wait", "--strict", *LOCAL, *QUICK).stdout
    assert kinds(cluster.json("job", "show", "a")) == [["actions"], ["sign_in_pages"]]


def test_only_the_https_twin_of_a_fetched_page_is_no_loss():
    site = Site()
    site.routes["/"] = html(links(*(site.url(path).replace("http", "https") for path in ("/", "/other"))))
    assert sum(strictly(Crawl(site.url(), "--max-attempts", 1, "--tls-timeout", "2s")).values()) == 1


@pytest.mark.parametrize("denial", [Response(status=403), redirect("/login")])
@pytest.mark.parametrize("session", ["works", "ends", "is ignored"])
def test_a_denied_page_is_no_loss_only_beside_a_working_session(denial, session):
    def answer(request):
        has_ended = session == "ends" and site.requests("/admin/0")
        is_visitor = not request.headers["Cookie"] and session != "is ignored"
        return denial if has_ended or is_visitor or "admin" in request.path else article(request)

    site = Site({"/": front(3, *(f"/admin/{number}" for number in range(7))), "/login": html("Who?")}, default=answer)
    job = Crawl(site.url(), *LOGIN)
    if session == "works":
        assert omitted(job) == [[], ["restricted_pages"]]
    else:
        assert strictly(job)


@pytest.mark.parametrize(("names", "action"), [(range(20), "mine"), ("abcdefghijklmnop", "übernehmen")])
def test_links_that_only_redirect_back_are_stopped_for_good(names, action):
    pages, changed = [f"/t/{name}/" for name in names], []

    def answer(request):
        if request.url.endswith(tuple(pages)):
            return html(prose(request.path) + links(action))
        changed.append(request.url)
        return redirect("./", **{"Set-Cookie": f"message={len(changed)}"})

    site = Site({"/": html(links(*pages)), "/robots.txt": Response()}, default=answer)
    job = Crawl(site.url(), *LOGIN, "--per-host", 8, "--refresh")
    assert omitted(job) == omitted(job) == [["actions"], []] and len(changed) == 2
    assert omitted(job, "--follow-action", ".") == [[], []] and len(set(changed)) == len(pages)

    changed.clear()
    named = Crawl(site.url(), *LOGIN, "--safe-link", "/$")
    assert omitted(named) == [["actions"], []] and not changed and len(named.records()) == len(pages) + 1


def chain(body, count=400):
    return Site(
        {
            "/": lambda it: html(
                f"<h1>The camera at the old mill</h1>{body(page_number(it))}{links(f'?page={min(page_number(it) + 1, count)}')}"
            )
        }
    )


@pytest.mark.parametrize("footer", ["Took 0.{} ms".format, prose, "<script>nonce = 'n{}'</script>".format])
def test_a_changing_footer_hides_no_trap_and_traps_off_continues(footer):
    ticks = itertools.count()
    job = Crawl(chain(lambda _: f"<p>{prose(0, 30)}<footer>{footer(next(ticks))}</footer>").url())
    assert omitted(job) == [["traps"], []] and len(job.records()) < 200
    assert omitted(job, "--traps", "off") == [[], []] and len(job.records()) == 400


@pytest.mark.parametrize("content", ["<td>{}", "<audio src=/{}.ogg>", "<script>plot([{}])</script>"])
def test_numbers_media_and_data_are_content_beside_a_changing_footer(content):
    ticks = itertools.count()
    job = Crawl(chain(lambda number: f"{content.format(number * 7)}<footer>Took {next(ticks)} ms</footer>", 250).url())
    assert omitted(job) == [[], []] and len(job.records()) == 250


@pytest.mark.parametrize(("title", "actual", "declared"), [("图书馆下周休息", "gbk", "gbk"), ("Prüfung für Bären", "latin1", "gbk")])
def test_a_latin1_header_gives_way_only_to_a_declaration_that_fits(title, actual, declared):
    page = Response(f"<meta charset={declared}><title>{title}</title>".encode(actual), "text/html; charset=ISO-8859-1")
    assert Crawl(Site({"/": page}).url()).run().records()[0]["title"] == title


def test_a_redirect_to_the_list_with_a_message_is_an_action_too():
    site = Site({"/": front(20)}, default=lambda it: redirect("/?saved=1") if it.query else html(links("?owner=ada"), title=it.path))
    assert omitted(Crawl(site.url(), *LOGIN)) == [["actions"], []] and sum(it.query == "owner=ada" for it in site.log) == 3


def test_links_for_members_are_no_loss_to_a_visitor():
    site = Site({"/": front(20), "/login": html("Who?")}, default=redirect("/login"))
    assert omitted(Crawl(site.url())) == [[], ["sign_in_pages"]]


def test_a_seed_that_redirects_to_a_sign_in_page_gets_a_warning():
    site = Site({"/account": redirect("/login"), "/login": html("Who?")})
    assert "/account redirects to a sign-in page" in Crawl(site.url("/account")).start().finish().stderr


def test_a_seed_that_has_moved_to_another_site_is_named_until_it_is_followed():
    new = Site({"/": html(links("/a")), "/a": html("A")})
    old = Site({"/": redirect("/home"), "/home": redirect(new.url(host="new.test")), "/list": html(links("/home"))})
    job = Crawl(old.url(), "--refresh")
    assert strictly(job) == {"moved_seeds": 1}
    assert omitted(job, "--follow-moved-seeds") == [[], []] and new.requests("/a")
    assert omitted(Crawl(old.url("/list"))) == [[], []]


def test_a_rate_limit_and_a_former_page_are_not_restricted():
    site = Site({"/": front(4), "/login": html("Who?")}, default=lambda it: article(it) if it.headers["Cookie"] else redirect("/login"))
    site.routes["/a/3"] = Response(status=403, headers={"Retry-After": "0"})
    job = Crawl(site.url(), *LOGIN, "--refresh")
    assert strictly(job) == {"status_403": 1}
    site.routes |= {"/a/2": redirect("/login"), "/a/3": article}
    assert [omitted(job) for _ in range(3)] == [[[], []]] * 3
