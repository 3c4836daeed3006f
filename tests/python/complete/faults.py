"""With any faults, the output equals that of the healthy site, or the run is incomplete and names the URL.

DOLOMEDES_SEEDS sets the number of generated sites.
"""

import gzip
import json
import os
import random
from collections import Counter
from dataclasses import replace

import pytest

from kit import Child, Response, Site, binary, html, links, redirect, temporary_directory
from render.harness import LOCAL, Crawl, rule_file

MAX_BODY = 12 << 20
GZIP = {"Content-Encoding": "gzip"}


def after(page, markup):
    """The page with its content behind some markup."""
    return replace(page, body=page.body.replace("<body>", f"<body>{markup}"))


FAULTS = {
    **{f"status {code}": lambda page, code=code: Response(status=code) for code in (206, 304, 400, 401, 403, 500, 503)},
    "no response": lambda page: None,
    "cut body": lambda page: replace(page, cut_at=page.body.index("<b>")),
    "cut gzip": lambda page: replace(page, body=gzip.compress(page.body.encode())[:60], headers=GZIP),
    "damaged gzip": lambda page: replace(page, body=b"\x1f\x8b\x08\0" + b"\xff" * 99, headers=GZIP),
    "unknown coding": lambda page: replace(page, body=bytes(99), headers={"Content-Encoding": "compress"}),
    "challenge header": lambda page: html("<h1>Wait</h1>", headers={"cf-mitigated": "challenge"}),
    "challenge page": lambda page: html('<script id="anubis_challenge"></script>'),
    "redirect without a target": lambda page: Response(status=302),
    "redirect loop": lambda page: redirect("#"),
    "endless reload": lambda page: html("<h1>Wait</h1>", headers={"Refresh": "0"}),
    "size on the wire": lambda page: after(page, " " * MAX_BODY),
    "decoded size": lambda page: replace(page, body=gzip.compress(after(page, " " * MAX_BODY).body.encode()), headers=GZIP),
    "size of the headers": lambda page: replace(page, headers={"X-Junk": "x" * (1 << 20)}),
    "size of the content": lambda page: after(page, "<p>" + '"' * (9 << 20)),  # JSON doubles it.
    "number of links": lambda page: after(page, "".join(f"<a href=//far.test/{n}></a>" for n in range(110_000))),
    "nesting": lambda page: after(page, "<div>" * 20_000),
    "length of a URL": lambda page: replace(page, body=page.body.replace('">link', f'?{"x" * 5_000}">link')),
    "length of a link": lambda page: replace(page, body=page.body.replace('">link', f'?{"x" * 9_000}">link')),
    "unreadable field": lambda page: replace(page, body=page.body.replace("<b>", "<b>soon</b><b>")),
}


def failing(page, fault, times):
    answers = [FAULTS[fault](page)] * times
    return lambda _: answers.pop() if answers else page


def run(job, *more):
    child = job.start(*more).finish(None)
    assert child.stdout, child.stderr
    summary = json.loads(child.stdout)
    assert child.process.returncode == (0 if summary["complete"] else 3), child.stderr
    items = {item["url"]: item["data"] for item in job.items()}
    records = {record["url"]: record for record in job.records()}
    output = {url: (record.text, items.get(url)) for url, record in records.items()}
    named = [shortfall for record in records.values() for shortfall in record.get("shortfalls", [])]
    assert {total["kind"]: total["count"] for total in summary["shortfalls"]} == Counter(it["kind"] for it in named)
    assert summary["complete"] == (not named)
    assert named or "warning" not in child.stderr or more, child.stderr
    return output, {shortfall["url"] for shortfall in named}


@pytest.mark.parametrize("seed", range(int(os.environ.get("DOLOMEDES_SEEDS", len(FAULTS)))))
def test_a_run_is_equal_or_names_the_url(seed):
    chance = random.Random(seed)
    parents = {1: 0, 2: 1} | {number: chance.randrange(number) for number in range(3, chance.randrange(6, 20))}
    healthy = {"/robots.txt": Response("User-agent: *\nDisallow: /closed")}
    for number in [0, *parents]:
        targets = [f"/{child}" for child, parent in parents.items() if parent == number]
        targets += [] if number else ["/broken", "/closed", "http://far.test/"]
        healthy[f"/{number}"] = html(f"<h1>Page {number}</h1><b>{chance.randrange(999)}</b>{links(*targets)}")
    site = Site(dict(healthy))
    rules = rule_file({"name": "page", "fields": {"name": {"css": "h1"}, "price": {"css": "b", "type": "number"}}})
    options = [site.url("/0"), "--rules", rules, "--content", "text", "--max-body", MAX_BODY, "--strict", "--json"]
    expected, named = run(Crawl(*options))
    assert not named and len(expected) == len(parents) + 3

    # Each kind of fault lasts on some seed. The others may pass.
    faults = {1: (list(FAULTS)[seed % len(FAULTS)], 99)}
    faults[chance.randrange(2, len(parents))] = (chance.choice(list(FAULTS)), chance.choice([1, 99]))
    for number, (fault, times) in faults.items():
        site.routes[f"/{number}"] = failing(healthy[f"/{number}"], fault, times)
    job = Crawl(*options)
    output, named = run(job, "--max-attempts", "3")
    for number in [0, *parents]:
        url = site.url(f"/{number}")
        if output.get(url) != expected[url]:
            while site.url(f"/{number}") not in output:
                number = parents[number]
            assert site.url(f"/{number}") in named, f"{url} differs in silence: {faults}"

    site.routes.update(healthy)
    assert run(job, "--refresh") == (expected, set()), faults


def test_spans_that_a_collector_rejects_are_reported():
    reason = b"over the quota"
    rejected = b"\x08\x05\x12" + bytes([len(reason)]) + reason
    collector = Site({"/v1/traces": Response(b"\x0a" + bytes([len(rejected)]) + rejected, "application/x-protobuf")})
    variables = {"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": collector.url("/v1/traces", "127.0.0.1"), "OTEL_EXPORTER_OTLP_TIMEOUT": "0"}
    command = [binary(), "crawl", Site({"/": html("Hello")}).url(), *LOCAL]
    assert reason.decode() in Child(*command, environment=variables, cwd=temporary_directory()).finish().stderr
