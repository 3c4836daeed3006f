"""Every reader shows the same shortfalls, which survive a crash and end with a later success."""

import json
import socket
from dataclasses import replace

from api.harness import three_nodes
from kit import Gate, Response, Site, contains, dolomedes, html, links, wait_for, write_file
from render.harness import LOCAL, QUICK, Crawl, rule_file

FORBIDDEN = Response(status=403)


def counts(shown):
    return {total["kind"]: total["count"] for total in shown["shortfalls"]}


def strictly(job, *more):
    child = job.start("--strict", "--json", *more).finish(None)
    assert child.stdout, child.stderr
    summary = json.loads(child.stdout)
    assert (child.process.returncode, summary["complete"]) == ((3, False) if counts(summary) else (0, True))
    return counts(summary)


def test_shortfalls_survive_a_crash_and_their_remedies_clear_them():
    page, gate = html("Some text"), Gate(html("Last"))
    routes = {"/large.pdf": Response(bytes(5_000), "application/pdf"), "/closed": FORBIDDEN, "/last": gate}
    site = Site({"/": html(links(*routes, "/cut", "/broken")), "/cut": replace(page, cut_at=40), **routes})
    job, small = Crawl(site.url()), ["--max-body", "2000"]
    child = job.start(*small)
    child.wait_for("three records", lambda: gate.arrivals and (job.out / "pages.jsonl").read_text().count("\n") >= 3)
    child.kill()
    gate.opened.set()
    text = job.start(*small).finish().stdout
    contains(text, "incomplete: 3 shortfalls", site.url("/large.pdf"), "raise --max-body; then run again with --refresh")
    expected = {"body_too_large": 1, "status_403": 1, "body_damaged": 1}
    assert strictly(job, *small) == expected
    assert len(site.requests("/large.pdf")) == 1
    assert counts(json.loads(dolomedes("report", job.out, "--json").finish().stdout)) == expected
    why = dolomedes("why", site.url("/large.pdf"), "--data-dir", job.out.with_name("data")).finish()
    contains(why.stdout, "body_too_large", "--max-body")

    site.routes |= {"/closed": page, "/cut": page}
    assert strictly(job, *small, "--retry-failed") == {"body_too_large": 1}
    assert job.start("--refresh", "--strict").finish().stdout.endswith("\ncomplete\n")


def test_a_dead_host_has_its_root_cause():
    site, down = Site({"/": html("Up")}), Site(default=Response(status=500))
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        seeds = [site.url(), site.url("/mistyped"), down.url(), f"http://127.0.0.1:{closed.getsockname()[1]}/"]
        job = Crawl(*seeds, site.url().replace("http:", "https:"), "--max-attempts", "1", "--tls-timeout", "2s")
        found = {kind.removesuffix("_timeout") for kind in strictly(job)}
    assert found == {"connect", "tls", "robots_unreachable", "status_404"}


def test_a_304_confirms_the_shortfalls_of_its_body_and_clears_a_failure():
    def tagged(body):
        return lambda request: Response(status=304) if request.headers["If-None-Match"] else html(body, headers={"ETag": '"1"'})

    site = Site({"/": tagged(links("/a", "/" + "x" * 5_000)), "/a": tagged("A")})
    job = Crawl(site.url(), "--refresh")
    assert strictly(job) == {"links_dropped": 1}
    site.routes["/a"] = FORBIDDEN
    assert strictly(job) == {"links_dropped": 1, "status_403": 1}
    site.routes["/a"] = tagged("A")
    assert strictly(job) == {"links_dropped": 1}
    assert [record["status"] for record in job.records()[-2:]] == [304, 304]
    assert counts(json.loads(dolomedes("report", job.out, "--json").finish().stdout)) == {"links_dropped": 1}


def test_a_request_that_no_page_makes_any_more_is_no_shortfall():
    site = Site(default=FORBIDDEN, routes={"/robots.txt": Response()})
    rules = rule_file({"name": "page", "fields": {"file": {"css": "img", "download": True}}})
    job = Crawl(site.url(), "--rules", rules, "--refresh")
    for number in range(4):
        site.routes["/"] = html(f"<img src=/file{number}>")
        assert strictly(job) == {"status_403": 1}
    site.routes["/"] = html("No file")
    assert strictly(job) == {"item_count": 1}, "the rule has no items now, but the failed request does not count"


def test_a_seed_is_a_shortfall_until_it_has_existed():
    site = Site()
    job = Crawl(site.url(), "--refresh")
    assert [strictly(job) for _ in range(3)] == [{"status_404": 1}] * 3
    site.routes["/"] = html("Here")
    assert strictly(job) == {}
    site.routes.clear()
    assert [strictly(job) for _ in range(2)] == [{}] * 2


def test_the_shortfall_of_a_download_has_no_password():
    site = Site({"/": html("<img src=http://user:hunter2@far.test/a.png>")})
    rules = rule_file({"name": "page", "fields": {"file": {"css": "img", "download": True}}})
    contains(Crawl(site.url(), "--rules", rules).start().finish().stdout, "download_failed", but_not=["hunter2"])


def test_an_error_page_in_place_of_a_sitemap_is_a_shortfall():
    site = Site(default=html("Oops"))
    site.routes["/robots.txt"] = Response(f"Sitemap: {site.url('/sitemap.xml')}")
    assert strictly(Crawl(site.url())) == {"sitemap_unreadable": 1}


def test_a_budget_and_a_bad_seed_line_are_shortfalls():
    site = Site(default=html(links("/a", "/b")))
    seeds = write_file("seeds.txt", f"{site.url()}\nhttp://[\n")
    job = Crawl("--seeds", seeds, "--max-pages", "2")
    assert strictly(job) == {"seeds_invalid": 1, "budget_reached": 1}
    seeds.write_text(site.url())
    verdict = json.loads(job.start("--strict", "--json").finish(0).stdout)
    assert [it["kind"] for it in verdict["shortfalls"]] == ["budget_reached"] and not verdict["complete"]


def test_a_job_adds_up_its_nodes_and_shards():
    site, nodes = Site({"/": html(links("/closed", "/broken")), "/closed": FORBIDDEN}), three_nodes()

    def run(*command, code=0):
        return dolomedes(*command, "--data-dir", nodes[1].data).finish(code).stdout

    def gauge():
        lines = [line for node in nodes for line in node.call("GET", "/metrics").text.splitlines()]
        return sum(float(line.split()[-1]) for line in lines if line.startswith("crawler_shortfalls{"))

    seeds = [part for number in range(12) for part in ("--seed", site.url("/", f"h{number}.test"))]
    text = run("job", "submit", "--name", "a", *seeds, *LOCAL, *QUICK, "--shards", "3", "--wait", "--strict", code=3)
    contains(text, "incomplete: 12 shortfalls", "queue redrive job/a")
    shown = [json.loads(run("job", command, "a", "--json")) for command in ("show", "wait")]
    dashboard = nodes[0].call("GET", "/api/jobs/a", headers={"X-Requested-With": "test"}).ok()
    for answer in [*shown, nodes[2].get("/v1/jobs/a"), dashboard]:
        assert (answer["complete"], counts(answer)) == (False, {"status_403": 12})
    wait_for("the metric", lambda: gauge() == 12)

    site.routes["/closed"] = html("Open")
    run("queue", "redrive", "job/a")
    assert run("job", "wait", "a", "--strict").endswith("\ncomplete\n")
    wait_for("the metric", lambda: gauge() == 0)
    site.routes["/broken"] = FORBIDDEN
    run("job", "refresh", "a", "--wait", "--strict", code=3)
