"""A crawl leaves the site as it was."""

import json

import pytest

from kit import Site, contains, dolomedes, html, links, redirect, write_file
from render.harness import ALWAYS, Crawl, app, crawl, rule_file

COOKIE = ["--header", "Cookie: session=1"]
TRASH = "/post.php?post=7&action=trash&_wpnonce=5c1e09ab42"


def requested(site):
    return {request.path for request in site.log} - {"/", "/robots.txt"}


def test_links_assets_and_redirects_that_act_are_skipped_and_told():
    pages = ["/go", "/how-to-delete/", "/src/logout.c", "/report.pdf?token=9f8e7d6c5b4a", "/posts/1"]
    marked = "<a href=/posts/1 data-method=delete></a><a href=/posts/2 data-method=delete></a><a href=/x data-confirm=Sure></a>"
    front = html(links(TRASH, *pages) + marked + "<img src=/posts/3/delete>")
    site = Site({"/": front, "/go": redirect("/run?csrf=5c1e09ab42")}, default=html("Page"))
    job = Crawl(site.url(), *COOKIE, "--assets", "--skipped", "--json")
    run = job.start().finish()
    assert requested(site) == {page.partition("?")[0] for page in pages}
    pattern = site.url("/post.php?action=trash&_wpnonce=*")
    summary = json.loads(run.stdout)
    assert (summary["skips"]["action"], summary["actions"][pattern], run.stderr.count("read-only account")) == (5, 1, 1)
    output = run.stderr + "".join(path.read_text() for path in job.out.glob("*.jsonl"))
    contains(output, pattern, but_not=["5c1e09ab42"])
    why = dolomedes("why", site.url(TRASH), "--data-dir", job.out.with_name("data")).finish(None)
    contains(why.stdout, pattern, "--follow-action")

    job.run("--follow-action", "action=trash|/x$", "--refresh")
    assert requested(site) & {"/post.php", "/x", "/run"} == {"/post.php", "/x"}


def test_a_known_action_is_skipped_once_the_crawl_has_credentials():
    site = Site({"/": html(links("/posts/7/trash"))}, default=html("Page"))
    job = crawl(site.url())
    assert "read-only" not in job.stderr
    job.run(*COOKIE, "--refresh")
    assert len(site.requests("/posts/7/trash")) == 1
    assert [record["error"] for record in job.records() if "trash" in record["url"]] == [None, "action"]
    contains(job.stderr, "--follow-action")


def test_a_crawl_puts_nothing_into_a_cart():
    orders = "<a href=/warenkorb/hinzufuegen/7>In den Warenkorb</a><a href=/commander.php?article=7><b>Ajouter au panier</b></a>"
    others = links("/cart/add?id=7", "/shop.php?action=buy_now&products_id=7") + "<a href=/p/7>Lamp</a><a href=/p/7>Add to cart</a>"
    site = Site({"/": html(orders + others)}, default=html("Page"))
    contains(crawl(site.url()).stderr, "/warenkorb/hinzufuegen/*")
    assert requested(site) == {"/p/7"}


def test_a_crawl_without_credentials_skips_only_evident_actions():
    pages = ["/p/7/lock", "/api/delete", "/products/remove-stains/7", "/logout", "/p/7/reviews"]
    marked = "<a href=/x?7 onclick='return confirm(1)'></a><a href=/posts/2 data-method=delete></a><a href=/p/7/reviews class=btn></a>"
    site = Site({"/": html(links("/tickets/7/delete", "/index.php?action=delete&id=7", *pages[:-1]) + marked)}, default=html("Page"))
    contains(crawl(site.url()).stderr, "/tickets/*/delete", "--follow-action", but_not=["read-only"])
    assert requested(site) == set(pages)


@pytest.mark.parametrize(
    "link", ["<a href=/t/{0}/?take>", "<a href=/t/{0}/claim class=btn>", "<a href='/t/{0}/?assign=me' role=button>", "<a href=/t/{0}/mine><button>"]
)
def test_a_login_presses_no_button(link):
    buttons = "<a class=btn href='/?page=2'></a><a class=btn href='/t/{0}/'></a><a class=btn href='/t/{0}/history'></a>"
    site = Site({"/": html("".join((link + "</a>" + buttons).format(number) for number in (1, 2)))}, default=html("Page"))
    crawl(site.url(), *COOKIE)
    found = {request.url.partition(str(site.port))[2] for request in site.log}
    assert found == {"/", "/robots.txt", "/?page=2", "/t/1/", "/t/2/", "/t/1/history", "/t/2/history"}


def test_a_button_that_a_rule_wants_is_followed_or_reported():
    site = Site({"/": html("<a class=btn href=/orders/1/lines></a>")}, default=html("Page"))
    rule = {"name": "order", "match": {"url": "/orders/"}, "fields": {"title": {"css": "title"}}}
    summary = json.loads(Crawl(site.url(), *COOKIE, "--rules", rule_file(rule), "--json").start().finish().stdout)
    assert "pages_withheld" in [shortfall["kind"] for shortfall in summary["shortfalls"]] and not requested(site)
    assert crawl(site.url(), *COOKIE, "--rules", rule_file(rule, {"name": "front", "follow": [{"css": "a"}]})).data("order")


def test_seeds_and_built_requests_are_sent_in_every_round_but_selected_links_are_not():
    site = Site({"/": html(links("/1/delete"))}, default=html("Page"))
    fields = {"title": {"css": "title"}}
    follow = [{"url": "/2/delete"}, {"css": "a", "rule": "other"}]
    rules = rule_file({"name": "front", "fields": fields, "follow": follow}, {"name": "other", "fields": fields})
    crawl(site.url(), site.url("/3/delete"), *COOKIE, "--rules", rules).run("--refresh")
    assert [len(site.requests(f"/{number}/delete")) for number in (1, 2, 3)] == [0, 2, 2]


def test_a_password_in_the_rules_counts_as_a_credential():
    site = Site({"/login": html(links(TRASH))})
    start = [{"url": site.url("/login"), "form": {"password": "x"}}]
    rules = [{"name": "page", "fields": {"title": {"css": "title"}}}]
    crawl("--rules", write_file("rules.yaml", json.dumps({"start": start, "rules": rules})))
    assert requested(site) == {"/login"}


def test_a_rendered_page_only_reads():
    script = """for (const method of ['GET', 'POST', 'PUT', 'PATCH', 'DELETE']) attempt(method, fetch('/api?nonce=1', {method}));
        attempt('override', fetch('/api', {method: 'POST', headers: {'X-HTTP-Method-Override': 'DELETE'}}))"""
    site = Site({"/": app(script)}, default=html("Done"))
    job = crawl(site.url(), *ALWAYS, *COOKIE)
    assert sorted(request.method for request in site.requests("/api")) == ["GET", "POST"]
    contains(job.stderr, "DELETE", "withheld")
