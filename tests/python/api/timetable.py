"""The times of jobs, rounds on a cron schedule, and expiry."""

import json
import subprocess
import time
from datetime import datetime

import pytest

from api.harness import three_nodes
from api.sharing import ask, one_node, submit
from kit import TIMEOUT, Gate, Response, Site, binary, html, links, output_of, temporary_directory, wait_for


def seconds(job, key):
    return datetime.fromisoformat(job[key]).timestamp()


def names(node):
    return [job["name"] for job in ask(node, "job", "list")]


def test_a_job_has_the_times_of_its_latest_round():
    node, gate = one_node(), Gate(html("Held"))
    site = Site({"/": gate})
    before = time.time() - 0.01
    submit(node, "a", site.urls("/"))
    gate.wait()
    running = node.get("/v1/jobs/a")
    assert before < seconds(running, "created_at") <= seconds(running, "started_at") < time.time()
    assert [running[key] for key in ("ended_at", "next_round_at", "expires_at")] == [None] * 3
    gate.opened.set()
    first = ask(node, "job", "wait", "a")
    assert running["started_at"] == first["started_at"] < first["ended_at"]
    assert not submit(node, "a", site.urls("/"))["created"]

    second = ask(node, "job", "refresh", "a", "--wait")
    assert first["ended_at"] < second["started_at"] <= second["ended_at"]
    node.kill()
    node.start()
    for [job] in (ask(node, "job", "list"), node.get("/v1/jobs")["jobs"]):
        assert (job["created_at"], job["ended_at"]) == (running["created_at"], second["ended_at"])


def test_a_schedule_starts_one_round_after_the_leader_is_lost_and_reports_one_that_it_skips():
    nodes, gate = three_nodes(), Gate(html("Held"))
    site = Site({"/plain": html("Page"), "/sharded": html("Page"), "/paused": html("Page"), "/slow": gate})
    # Far enough ahead for the first rounds to end.
    due = (time.time() + 20) // 60 * 60 + 60
    # Nepal is 5:45 ahead of UTC.
    local = time.gmtime(due + 345 * 60)
    schedule = ["--schedule", f"{local.tm_min} {local.tm_hour} * * *", "--timezone", "Asia/Kathmandu"]
    for name, shards in [("plain", 1), ("sharded", 3), ("paused", 1), ("slow", 1)]:
        url = site.url(f"/{name}", f"{name}.test")
        submit(nodes[0], name, [url], *schedule, "--shards", shards, "--first-byte-timeout", "5m", "--total-timeout", "5m")
    for name in ("plain", "sharded", "paused"):
        assert seconds(ask(nodes[0], "job", "wait", name), "next_round_at") == due
    output_of("job", "pause", "paused", *nodes[0].target())
    leader = ask(nodes[0], "cluster", "status")["groups"][0]["leader"]
    [lost] = [node for node in nodes if node.id == leader]
    lost.kill()
    nodes.remove(lost)

    def show(name):
        return ask(nodes[0], "job", "show", name)

    for name in ("plain", "sharded"):
        wait_for("the second round", lambda: (job := show(name))["pages"] == 2 and job["ended_at"], timeout=150)
        assert seconds(show(name), "started_at") >= due
        assert seconds(show(name), "next_round_at") == due + 86_400
    wait_for("the warning", lambda: "schedule" in [problem["kind"] for problem in show("slow")["problems"]])
    assert (show("slow")["skipped_rounds"], show("paused")["skipped_rounds"]) == (1, 0)
    assert [len(site.requests(path)) for path in ("/plain", "/sharded", "/paused")] == [2, 2, 1]
    assert ask(nodes[0], "job", "update", "plain", "--unset", "schedule", "--unset", "timezone")["next_round_at"] is None


def test_only_jobs_with_an_expiry_are_deleted_and_only_after_their_end():
    node, gate = one_node(), Gate(html("Held"))
    site = Site({"/": html("Home"), "/held": gate})
    submit(node, "kept", site.urls("/"), "--wait")
    submit(node, "running", [site.url("/held", "held.test")], "--expire-after", "1s")
    gate.wait()
    later = submit(node, "later", site.urls("/"), "--expire-after", "30d", "--wait")
    assert abs(seconds(later, "expires_at") - seconds(later, "ended_at") - 30 * 86_400) < 5
    submit(node, "brief", site.urls("/"), "--expire-after", "1s", "--shards", 3)
    wait_for("its deletion", lambda: names(node) == ["kept", "later", "running"])
    wait_for("the removal of its files", lambda: not list(node.data.glob("jobs/brief*")))
    gate.opened.set()
    ask(node, "job", "update", "later", "--expire-after", "1s")
    wait_for("their deletion", lambda: names(node) == ["kept"])
    assert submit(node, "brief", site.urls("/"), "--wait")["expires_at"] is None


def test_an_expired_job_waits_for_its_webhook():
    node = one_node("--expire-after", "1s", environment={"DOLOMEDES_WEBHOOK_SECRET": "key"})
    site, receiver, gate = Site({"/": html("Home")}), Site({}), Gate(Response("Thanks"))
    receiver.routes["/hook"] = gate
    node.call("PUT", "/v1/jobs/named", {"seeds": site.urls("/")}).ok()
    held = node.call("POST", "/v2/crawl", {"url": site.url(), "webhook": receiver.url("/hook")}).ok()["id"]
    gate.wait()
    node.call("POST", "/v2/batch/scrape", {"urls": site.urls("/")}).ok()
    wait_for("the deletion of the batch", lambda: names(node) == [held, "named"])
    gate.opened.set()
    wait_for("the deletion of the crawl", lambda: names(node) == ["named"])


def test_an_expired_job_waits_for_its_sink():
    nodes, site = three_nodes(), Site({"/": html("Home")})
    submit(nodes[0], "sunk", site.urls("/"), "--sink", "csv", "--wait")
    submit(nodes[0], "plain", site.urls("/"), "--wait")
    nodes[2].kill()
    for name in ("sunk", "plain"):
        ask(nodes[0], "job", "update", name, "--expire-after", "1s")
    wait_for("the deletion of the job without a sink", lambda: names(nodes[0]) == ["sunk"])
    nodes[2].start()
    wait_for("the deletion of the other", lambda: names(nodes[0]) == [])


@pytest.mark.parametrize("shards", [None, 1, 3])
def test_a_round_that_robots_txt_blocks_is_reported_until_one_gets_pages(shards):
    site, directory = Site({"/": html(links("/a")), "/a": html("A")}), temporary_directory()
    if shards:
        node = one_node()
        submit(node, "a", site.urls("/"), "--shards", shards, "--wait")
        refresh = ["job", "refresh", "a", "--wait", *node.target()]
    else:
        crawl = ["crawl", site.url(), "--allow-net", "127.0.0.1/32", "--delay", "0"]
        refresh = [*crawl, "--data-dir", directory / "data", "--out", directory / "out", "--refresh"]
        output_of(*refresh[:-1])
    for rules, code, kinds in [("User-agent: *\nDisallow: /", 1, ["nothing_reached"]), ("", 0, [])]:
        site.routes["/robots.txt"] = Response(rules)
        result = subprocess.run([binary(), *refresh, "--json"], capture_output=True, text=True, timeout=TIMEOUT)
        summary = json.loads(result.stdout)
        found = (result.returncode, summary["complete"], [it["kind"] for it in summary["shortfalls"]])
        assert found == (code, not kinds, kinds), result.stderr
        if shards:
            assert [it["kind"] for it in ask(node, "job", "list")[0]["problems"]] == ["no_seed"] * code
