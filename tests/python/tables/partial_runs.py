"""A node or a resumed crawl sees only some pages of a job, so verdicts on a rule must come from all of them."""

import json
from itertools import count
from urllib.parse import parse_qs

import pytest

from render.harness import LOCAL, Child, Gate, Server, html
from results.harness import Cluster
from tables.harness import HITS, PAGED, Spider, hits, listing

LIST = {"name": "list", "match": {"url": "/$"}, "follow": {"css": "a", "rule": "product"}}
UNUSED = {"name": "unused", "match": {"url": "/nowhere"}, "follow": {"css": "a"}}
BROKEN = {"name": "broken", "match": {"url": "/$"}, "fields": {"title": {"css": "h9"}}}
CURSOR = {**HITS, "follow": {"json": "$.next", "param": "after"}}
UNKEYED_CURSOR = {name: value for name, value in CURSOR.items() if name != "key"}


def shop():
    links = "".join(f"<a href=/{number}></a>" for number in range(20))
    return Server({"/": html(links), **{f"/{number}": hits([number]) for number in range(20)}})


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


def test_a_resumed_crawl_blames_only_the_rules_without_any_result():
    spider = Spider(shop().url(), LIST, HITS, UNUSED, BROKEN)
    spider.run("--max-pages", "3")
    stderr = spider.run("--max-pages", "50").stderr
    assert len(spider.items()) == 20
    assert complaints(stderr) == ["rule `broken` has produced no item", "rule `unused` has matched no page"]


def test_a_node_does_not_blame_a_rule_whose_pages_others_have_fetched():
    site = Server(default=lambda request: hits([int(request.path[1:])]))
    site.routes["/robots.txt"] = html("")
    site.routes["/"] = html("".join(f"<a href={site.url(f'/{it}', f'h{it}.test')}></a>" for it in range(60)))
    cluster = Cluster(3)
    rules = json.dumps({"follow-only": True, "start": site.url(), "rules": [LIST, HITS, UNUSED]})
    cluster("job", "submit", "--name", "shop", "--rules-text", rules, "--scope", "any", "--wait", "--strict", *LOCAL)
    assert len(cluster.export().items()) == 60
    assert complaints("".join(node.child.stderr for node in cluster.nodes)) == ["rule `unused` has matched no page"]


@pytest.mark.parametrize(
    ("rule", "changes", "duplicates"), [(UNKEYED_CURSOR, True, 3), (CURSOR, True, 0), (UNKEYED_CURSOR, False, 0)]
)
def test_a_job_reports_a_listing_that_a_crash_has_forked(rule, changes, duplicates):
    nonces, gate = count(), Gate(None)

    def answer(request):
        position = int(parse_qs(request.query).get("after", ["0"])[0].split("-")[0])
        if position == 2:
            gate(request)
        return hits([position], next=f"{position + 1}-{next(nonces) * changes}" if position < 5 else None)

    site = Server({"/": answer})
    cluster = Cluster(1)
    [node] = cluster.nodes
    submit(cluster, site.url(), rule)
    node.child.wait_for("two records", lambda: gate.arrivals and sum(it.read_text().count("\n") for it in node.files()) == 2)

    # The node dies at the record of the third page, whose next page is queued by then.
    segment = max(node.data.glob("jobs/*/spool/0*"))
    inject = ["--trace=write", "--inject=write:error=EIO:signal=KILL"]
    strace = Child("strace", "--follow-forks", "--attach", node.child.process.pid, "--trace-path", segment, *inject)
    strace.wait_for("strace", lambda: "attached" in strace.stderr)
    gate.opened.set()
    node.child.finish(-9)
    node.restart()

    job = cluster.json("job", "wait", "shop")
    assert len(cluster.export().items()) == 6 + duplicates
    assert [(it["kind"], it["count"]) for it in job["shortfalls"]] == ([("items_duplicated", 3)] if duplicates else [])
