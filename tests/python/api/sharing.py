"""Many jobs on one cluster: they share each host's limits and the nodes' slots, and cost nothing while they sleep."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

import pytest

from api.harness import FirecrawlNode, api_flags, three_nodes
from kit import HTTP, Gate, Response, Site, html, links, output_of, wait_for

# The shared limits are in the memory of the leader of group 0, so a busy machine must not depose it.
STEADY_LEADER = ["--election-timeout", "3s"]


def one_node(*more, environment=None):
    return FirecrawlNode(HTTP, *api_flags(), *more, environment=environment)


def ask(node, *command):
    return json.loads(output_of(*command, "--json", *node.target()))


def submit(node, name, urls, *flags, delay=0):
    network = ["--allow-net", "127.0.0.1/32", "--resolve", "*.test=127.0.0.1", "--no-sitemaps"]
    return ask(node, "job", "submit", "--name", name, "--seed", *urls, *network, "--delay", delay, *flags)


def is_idle(node, name, state):
    return all((it.get("idle") or {}).get("state") == state for it in ask(node, "job", "show", name)["nodes"])


def open_job_files(node):
    found = []
    for link in Path(f"/proc/{node.process.pid}/fd").iterdir():
        try:
            found.append(link.readlink())
        except FileNotFoundError:
            continue
    return [path for path in found if path.is_relative_to(node.data / "jobs")]


def test_jobs_and_scrapes_of_three_nodes_keep_one_crawl_delay():
    nodes = three_nodes(*STEADY_LEADER)
    site = Site({"/": html(links("/a")), "/a": html("A"), "/robots.txt": Response("User-agent: *\nCrawl-delay: 1\n")})
    for name in "abc":
        submit(nodes[0], name, site.urls("/"))
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda node: node.scrape(site.url("/a")).ok(), nodes))
    assert [ask(nodes[0], "job", "wait", name)["pages"] for name in "abc"] == [2, 2, 2]
    times = [request.time for request in site.log if request.path != "/robots.txt"]
    assert len(times) == 9
    # A request is logged when the server's thread gets to it.
    assert times[-1] - times[0] > 7.5 and min(later - earlier for earlier, later in pairwise(times)) > 0.3


def test_a_retry_after_holds_for_other_jobs_and_nodes_unless_a_job_opts_out():
    nodes = three_nodes()
    site = Site({"/": html("Home"), "/busy": Response("Busy", status=429, headers={"Retry-After": "900"})})
    nodes[1].scrape(site.url("/busy")).ok()
    assert int(nodes[2].scrape(site.url()).refused(429).headers["Retry-After"]) > 600
    submit(nodes[0], "polite", site.urls("/"))
    wait_for("its sleep", lambda: is_idle(nodes[0], "polite", "sleeping"))
    assert site.requests("/") == []
    assert submit(nodes[0], "apart", site.urls("/"), "--politeness-per-job", "--wait")["pages"] == 1
    options = {"politeness-per-job": True}
    nodes[0].call("PUT", "/v1/jobs/caller", {"seeds": site.urls("/"), "options": options}).refused(403, *options)


def test_jobs_go_on_after_the_retry_after_of_another():
    node = one_node()
    pages = {f"/{number}": html("Page") for number in range(4)}
    site = Site({**pages, "/busy": Response("Busy", status=429, headers={"Retry-After": "24"})})
    submit(node, "started", site.urls(*pages), delay="1s")
    wait_for("a page", lambda: len(site.log) > 1)
    node.scrape(site.url("/busy")).ok()
    submit(node, "new", site.urls(*pages))
    assert [ask(node, "job", "wait", name)["pages"] for name in ("started", "new")] == [4, 4]
    refused_at = site.requests("/busy")[0].time
    assert [request for request in site.log if refused_at < request.time < refused_at + 23] == []


def test_a_busy_host_holds_up_no_other_host_of_a_job():
    node, gate = one_node(), Gate(html("Held"))
    site = Site({"/": html("Home"), "/held": gate})
    submit(node, "first", [site.url("/held", "a.test")])
    gate.wait()
    submit(node, "second", [site.url("/", "a.test"), site.url("/", "b.test")], "--concurrency", 1)
    wait_for("the free host", lambda: ask(node, "job", "show", "second")["pages"])
    assert [request.url for request in site.requests("/")] == [site.url("/", "b.test")]
    gate.opened.set()
    assert ask(node, "job", "wait", "second")["pages"] == 2


@pytest.mark.parametrize("shards", [1, 3])
def test_a_daily_job_closes_its_files_and_wakes_for_new_work(shards):
    node, site = one_node(), Site({"/": html("<h1>Home</h1>"), "/new": html("<h1>New</h1>")})
    rules = json.dumps({"rules": [{"name": "page", "key": ["title"], "fields": {"title": {"css": "h1"}}}]})
    submit(node, "daily", site.urls("/"), "--every", "24h", "--shards", shards, "--rules-text", rules)

    def sleeps_after(pages):
        wait_for("the pages", lambda: ask(node, "job", "show", "daily")["pages"] == pages)
        wait_for("its sleep", lambda: is_idle(node, "daily", "sleeping") and not open_job_files(node))

    sleeps_after(1)
    node.kill()
    node.start()
    sleeps_after(1)
    ask(node, "job", "refresh", "daily")
    sleeps_after(2)
    ask(node, "job", "update", "daily", "--every", "1s")
    wait_for("the next rounds", lambda: len(site.requests("/")) > 3)


def test_a_job_that_waits_for_its_delay_writes_no_entries():
    node, site = one_node(), Site({"/": html("Home")})
    submit(node, "slow", site.urls("/"), "--shards", 3, delay="200s")
    wait_for("robots.txt", lambda: site.log)
    readings = []

    def is_quiet():
        readings.append(sum(group["last_index"] for group in ask(node, "cluster", "status")["groups"]))
        return len(readings) > 20 and readings[-20] == readings[-1]

    wait_for("two seconds without an entry", is_quiet)
    assert ask(node, "job", "show", "slow")["nodes"][0]["working"]


def forwarded_requests(node):
    found = re.search(r"^crawler_forwarded_requests_total\S* (\S+)", node.call("GET", "/metrics").text, re.MULTILINE)
    return float(found[1]) if found else 0


def test_a_waiting_job_with_shards_and_rules_asks_no_other_node():
    nodes, site = three_nodes(*STEADY_LEADER), Site({"/": html("<h1>Home</h1>")})
    rules = json.dumps({"rules": [{"name": "page", "fields": {"title": {"css": "h1"}}}]})
    urls = [site.url("/", f"h{number}.test") for number in range(8)]
    submit(nodes[0], "slow", urls, "--shards", 4, "--rules-text", rules, delay="200s")
    wait_for("each robots.txt", lambda: len(site.log) == len(urls))
    first_seen = {}

    def is_quiet():
        entries = sum(group["last_index"] for group in ask(nodes[0], "cluster", "status")["groups"])
        requests = sum(map(forwarded_requests, nodes))
        return requests > 0 and time.monotonic() - first_seen.setdefault((entries, requests), time.monotonic()) > 4

    wait_for("four seconds without an entry or a forwarded request", is_quiet)
    assert all(node["working"] for node in ask(nodes[0], "job", "show", "slow")["nodes"])


def test_the_65th_job_says_that_it_waits_and_a_priority_moves_it_ahead():
    node, gate = one_node(), Gate(html("Held"))
    site = Site({"/": html("Home"), "/held": gate})
    for number in range(64):
        node.call("POST", "/v2/batch/scrape", {"urls": [site.url("/held", f"h{number}.test")]}).ok()
    wait_for("64 held jobs", lambda: len({request.url for request in gate.arrivals}) == 64)
    late = node.call("POST", "/v2/batch/scrape", {"urls": site.urls("/")}).ok()["id"]
    wait_for("the reason", lambda: is_idle(node, late, "waiting"))
    assert "64 jobs" in node.get(f"/v2/crawl/{late}")["warning"]
    assert "64 jobs" in node.get(f"/v1/jobs/{late}")["waiting"]
    ask(node, "job", "update", late, "--priority", 6)
    assert ask(node, "job", "wait", late)["pages"] == 1
    gate.opened.set()
    wait_for("all jobs", lambda: [job["counts"]["pages"] for job in node.get("/v1/jobs")["jobs"]] == [1] * 65)


def test_jobs_and_scrapes_of_three_nodes_read_robots_txt_once_where_their_settings_allow():
    nodes = three_nodes(*STEADY_LEADER)
    rules = Response("User-agent: *\nDisallow: /private\nSitemap: /map.txt\n")
    site = Site({"/": html(links("/private")), "/listed": html("Listed"), "/robots.txt": rules})
    site.routes["/map.txt"] = Response(site.url("/listed"))
    nodes[0].scrape(site.url()).ok()
    jobs = [node.call("POST", "/v2/crawl", {"url": site.url()}).ok()["id"] for node in nodes * 2]
    assert [ask(nodes[0], "job", "wait", job)["pages"] for job in jobs] == [2] * 6
    assert (len(site.requests("/robots.txt")), site.requests("/private")) == (1, [])

    own = [["--user-agent", "other"], ["--header", "Cookie: a=b"], ["--header", "Cookie: a=b"], ["--politeness-per-job"]]
    for number, flags in enumerate(own):
        submit(nodes[0], f"own{number}", site.urls("/"), *flags, "--wait")
        assert len(site.requests("/robots.txt")) == 2 + number
    site.routes["/robots.txt"] = Response("")
    ask(nodes[0], "job", "refresh", jobs[0], "--wait")
    assert len(site.requests("/private")) == 1


def test_a_node_opens_a_finished_job_at_its_start_only_if_its_files_have_changed():
    node, site = one_node(), Site({"/": html("Home")})
    for name, shards in [("plain", 1), ("sharded", 3), ("damaged", 1)]:
        submit(node, name, site.urls("/"), "--shards", shards, "--warc", "--sink", "csv", "--wait")
    sinks = ask(node, "job", "show", "plain")["nodes"][0]["sinks"]
    node.kill()
    next(node.data.glob("jobs/damaged.*/out/pages.jsonl")).write_text("")
    node.start()

    def on_node(name):
        return ask(node, "job", "show", name)["nodes"][0]

    wait_for("the closed jobs", lambda: on_node("plain")["delivered"] and on_node("sharded")["delivered"])
    wait_for("the error", lambda: on_node("damaged")["trouble"])
    assert set(re.findall(r'started: .* job="(\w+)"', node.stderr)) == {"damaged"}
    assert on_node("plain")["sinks"] == sinks
    for name in ("plain", "sharded"):
        assert ask(node, "job", "refresh", name, "--wait")["pages"] == 2
        assert ask(node, "job", "export", name, "--out", node.directory / name)["complete"]
