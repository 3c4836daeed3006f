"""A crawl does not get its account locked, and does not mistake an ended session for missing pages."""

import pytest

from api.harness import three_nodes
from harm.members import Members, login, numbered
from kit import Response, Site, contains, html, links, output_of
from render.harness import LOCAL, QUICK, Crawl, crawl

UNAUTHORIZED = Response(status=401, headers={"WWW-Authenticate": "Basic realm=staff"})


def hosts(site, count):
    return [site.url("/", f"h{number}.test") for number in range(count)]


@pytest.mark.parametrize("status", [200, 500])
def test_one_budget_holds_across_hosts_and_runs(status):
    site = Members()
    site.refusal = Response("Wrong password", status=status)
    job = Crawl(*hosts(site, 12))
    for _ in range(2):
        run = job.start(*login("wrong")).finish(1)
        contains(run.stdout + run.stderr, "the login was refused", "cannot log in")
        assert site.logins == 3
    job.start(*login("wrong"), "--retry-failed").finish(1)
    assert site.logins == 4
    job.run(*login(), "--retry-failed")
    assert [record["title"] for record in job.records()[-12:]] == ["Member"] * 12


def test_the_nodes_of_a_cluster_share_the_budget():
    site, nodes = Members(), three_nodes()
    target = ["--data-dir", nodes[0].data]
    seeds = [part for seed in hosts(site, 24) for part in ("--seed", seed)]
    public = Site(default=html("Public"), address="127.0.0.2")
    more = ["--seed", public.url(), "--allow-net", "127.0.0.2/32", "--shards", "2"]
    output_of("job", "submit", "--name", "a", *seeds, *more, *LOCAL, *QUICK, *login("wrong"), *target, "--wait")
    assert site.logins == 3
    contains(output_of("job", "logs", "a", *target), "cannot log in")


def test_forbidden_and_missing_pages_cost_no_login_each():
    site = Members(*numbered("admin", 20), *numbered("missing", 20), *numbered("private", 5))

    def end_sessions(request):
        response = site.show(request)
        site.sessions.clear()
        return response

    site.routes["/private/1"] = end_sessions
    job = crawl(site.url(), *login())
    assert site.logins == 3
    errors = [record["error"] for record in job.records()]
    assert [errors.count(error) for error in ("login_failed", "status_404", None)] == [20, 20, 6]


@pytest.mark.parametrize("success", [{"css": "#greeting"}, {"url": "/"}])
def test_an_ended_session_makes_no_page_gone(success):
    site = Members("/private/1", "/private/2")
    job = crawl(site.url(), *login(success=success), "--refresh")
    site.sessions.clear()
    site.routes["/private/2"] = Response(status=404)
    changes = {record["url"]: record["change"] for record in job.run().records()}
    assert [changes[site.url(path)] for path in site.paths] == ["unchanged", "gone"]
    assert site.logins == 2
    assert changes[site.url()] == "unchanged"


@pytest.mark.parametrize("for_visitors", [html("Poorer", "Visitor"), Response(status=403)])
def test_a_session_that_ends_without_a_redirect_is_renewed(for_visitors):
    site = Members(*numbered("private", 8))

    def show(request):
        response = site.show(request) if request.headers["Cookie"] in site.sessions else for_visitors
        if request.path == "/private/3" and site.logins == 1:
            site.sessions.clear()
        return response

    site.default = show
    assert [record["title"] for record in crawl(site.url(), *login()).records()] == ["Member"] * 9
    assert site.logins == 2


@pytest.mark.parametrize("has_public_front", [False, True])
def test_a_stale_basic_password_is_withheld(has_public_front):
    site = Site({"/": html(links(*numbered("page", 30)))}, default=html("Page"))
    job = crawl(site.url().replace("//", "//reader:old@"), "--refresh")
    site.default = UNAUTHORIZED
    if not has_public_front:
        site.routes.clear()
    site.log.clear()
    for _ in range(2):
        contains(job.start().finish(1).stderr, "cannot log in")
    assert sum("Authorization" in request.headers and request.path not in site.routes for request in site.log) == 3


def test_a_forbidden_section_does_not_stop_a_good_basic_password():
    def show(request):
        is_allowed = "Authorization" in request.headers and not request.path.startswith("/admin/")
        return html(links(*numbered("admin", 20), *numbered("page", 5))) if is_allowed else UNAUTHORIZED

    job = crawl(Site(default=show).url().replace("//", "//reader:right@"))
    assert sorted(record["status"] for record in job.records()) == [200] * 6 + [401] * 20


def test_a_basic_password_is_tried_in_another_folder_of_a_public_site():
    def show(request):
        return html("Page") if "Authorization" in request.headers and request.path.startswith("/own/") else UNAUTHORIZED

    site = Site({"/": html(links(*numbered("other", 5), *numbered("own", 2))), "/robots.txt": Response("")}, default=show)
    job = Crawl(site.url().replace("//", "//reader:right@"))
    contains(job.start().finish(1).stderr, "--exclude")
    assert [record["status"] for record in job.records() if "/own/" in record["url"]] == [200, 200]
