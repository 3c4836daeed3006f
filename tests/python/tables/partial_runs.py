"""A node or a resumed crawl sees only some pages of a job, so verdicts on a rule must come from all of them."""

import json
from itertools import count
from urllib.parse import parse_qs

import pytest

from kit import NOT_FOUND, Child, Gate, Response, Site, contains, html, links
from render.harness import LOCAL, Crawl
from results.harness import ShopCluster
from tables.harness import HITS, PAGED, Spider, hits, listing

LIST = {"name": "list", "match": {"url": "/$"}, "follow": {"css": "a", "rule": "product"}}
UNUSED = {"name": "unused", "match": {"url": "/nowhere"}, "follow": {"css": "a"}}
BROKEN = {"name": "broken", "match": {"url": "/$"}, "fields": {"title": {"css": "h9"}}}
CURSOR = {**HITS, "follow": {"json": "$.next", "param": "after"}}
UNKEYED = {name: value for name, value in HITS.items() if name != "key"}
UNKEYED_CURSOR = {**UNKEYED, "follow": CURSOR["follow"]}


def shop():
    links = "".join(f"<a href=/{number}></a>" for number in range(20))
    return Site({"/": html(links), **{f"/{number}": hits([number]) for number in range(20)}})


def submit(cluster, start, *rules):
    text = json.dumps({"follow-only": True, "start": start, "rules": rules})
    cluster("job", "submit", "--name", "shop", "--rules-text", text, "--delay", 0, *LOCAL)


def complaints(text):
    return sorted({line[line.index("rule `") :].split(";")[0] for line in text.splitlines() if "; check its" in line})


def test_a_run_that_gets_only_the_empty_last_page_does_not_blame_the_rule():
    spider = Spider(listing().url(), PAGED)
    spider.run("--max-pages", "5")
    stderr = spider.run("--max-pages", "50").stderr
    assert len(spider.items()) == 10 and not complaints(stderr)


def test_a_rule_for_json_that_gets_html_names_the_header():
    site = Site({"/": lambda it: hits([1]) if it.headers["Accept"] == "application/json" else html("The API, for browsers")})
    assert "--header 'Accept: application/json'" in Spider(site.url(), HITS).run().stderr
    spider = Spider(site.url(), HITS)
    assert not complaints(spider.run("--header", "Accept: application/json").stderr) and len(spider.items()) == 1


def test_an_interrupted_crawl_blames_no_rule():
    site = shop()
    gate = site.routes["/3"] = Gate(hits([3]))
    child = Spider(site.url(), LIST, HITS, UNUSED).start("--per-host", 1)
    child.wait_for("a product", lambda: gate.arrivals)
    child.process.terminate()
    gate.opened.set()
    assert not complaints(child.finish(143).stderr)


@pytest.mark.parametrize("edit", ["", "\n# A new version.\n"])
def test_a_resumed_crawl_blames_only_the_rules_without_any_result(edit):
    spider = Spider(shop().url(), LIST, HITS, UNUSED, BROKEN)
    spider.run("--max-pages", "3")
    spider.file.write_text(spider.file.read_text() + edit)
    stderr = spider.run("--max-pages", "50").stderr
    assert len(spider.items()) == 20
    assert complaints(stderr) == ["rule `broken` has produced no item", "rule `unused` has matched no page"]


@pytest.mark.parametrize(
    ("options", "total", "this_run", "items"), [([], 21, "this run: 18 pages (18 ok), 0 failed", 18), (["--refresh"], 24, "changes: 18 new, 3 unchanged", 20)]
)
def test_the_summary_of_a_later_run_says_which_counts_are_partial(options, total, this_run, items):
    spider = Spider(shop().url(), LIST, HITS, options=["--per-host", 1])
    assert "this run:" not in spider.start("--max-pages", 3).finish().stdout

    later = spider.start("--max-pages", 50, *options).finish().stdout
    assert f"all runs: {total} pages ({total} ok)" in later and f"{items} items from {items} pages" in later, later
    assert this_run in later, later


def test_a_node_does_not_blame_a_rule_whose_pages_others_have_fetched():
    site = Site(default=lambda request: hits([int(request.path[1:])]))
    site.routes["/robots.txt"] = html("")
    site.routes["/"] = html("".join(f"<a href={site.url(f'/{it}', f'h{it}.test')}></a>" for it in range(60)))
    cluster = ShopCluster(3)
    rules = json.dumps({"follow-only": True, "start": site.url(), "rules": [LIST, HITS, UNUSED]})
    cluster("job", "submit", "--name", "shop", "--rules-text", rules, "--scope", "any", "--wait", "--strict", *LOCAL)
    assert len(cluster.export().items()) == 60
    assert complaints("".join(node.stderr for node in cluster.nodes)) == ["rule `unused` has matched no page"]


def crash_in_a_listing(changes, *rules):
    nonces, gate = count(), Gate(None)

    def answer(request):
        position = int(parse_qs(request.query).get("after", ["0"])[0].split("-")[0])
        if position == 2:
            gate(request)
        return hits([position], next=f"{position + 1}-{next(nonces) * changes}" if position < 5 else None)

    site = Site({"/": answer}, default=lambda it: NOT_FOUND if it.path == "/robots.txt" else hits([7]))
    cluster = ShopCluster(1)
    [node] = cluster.nodes
    submit(cluster, site.url(), *rules)

    def has_all_other_records():
        records = sum(path.read_text().count("\n") for path in node.files())
        return gate.arrivals and records == 2 * len(rules)

    node.wait_for("the first records", has_all_other_records)

    # The node dies at the record of the third page, whose next page is queued by then.
    segment = max(node.data.glob("jobs/*/spool/0*"))
    inject = ["--trace=write", "--inject=write:error=EIO:signal=KILL"]
    strace = Child("strace", "--follow-forks", "--attach", node.process.pid, "--trace-path", segment, *inject)
    strace.wait_for("strace", lambda: "attached" in strace.stderr)
    gate.opened.set()
    node.finish(-9)
    node.restart()
    return cluster


@pytest.mark.parametrize(
    ("rule", "changes", "duplicates"), [(UNKEYED_CURSOR, True, 3), (CURSOR, True, 0), (UNKEYED_CURSOR, False, 0)]
)
def test_a_job_reports_a_listing_that_a_crash_has_forked(rule, changes, duplicates):
    cluster = crash_in_a_listing(changes, rule)
    job = cluster.json("job", "wait", "shop")
    assert len(cluster.export().items()) == 6 + duplicates
    assert [(it["kind"], it["count"]) for it in job["shortfalls"]] == ([("items_duplicated", 3)] if duplicates else [])


def test_a_job_warns_of_a_forked_listing_whose_items_are_behind_links():
    listed = {**UNKEYED_CURSOR, "name": "list", "emit": False}
    listed["follow"] = [listed["follow"], {"url": "/{{ id }}", "rule": "product"}]
    cluster = crash_in_a_listing(True, listed, UNKEYED)
    assert not cluster.json("job", "wait", "shop")["shortfalls"]
    assert "if its links differ in every response, rule `product` has duplicate" in cluster.nodes[0].stderr


def test_the_summary_tells_failures_and_losses_from_what_never_was():
    site = Site({"/": html(links("/a", "/b", "/never", "/private")), "/a": html("a"), "/b": html("b")})
    site.routes["/robots.txt"] = Response("User-agent: *\nDisallow: /private")
    crawl = Crawl(site.url(), "--refresh")
    contains(crawl.start().finish().stdout, "4 pages (3 ok), 1 failed", "changes: 3 new\n", "left out on purpose: robots 1")

    del site.routes["/a"]
    later = crawl.start("--exclude", "/b$").finish().stdout
    contains(later, "this run: 3 pages (1 ok), 2 failed", "changes: 1 unchanged, 1 gone\n", "errors: status_404 2\n", "excluded 1")
