"""A remedy that names a flag makes the result complete, when the flags are added to the command as they are printed."""

import re
import shlex

import pytest

from kit import Response, Site, contains, dolomedes, html, links, temporary_directory, write_file
from render.harness import QUICK
from tables.harness import FIELDS, HITS, Spider, hits

FLAG = re.compile(r"--[a-z-]+(?: '[^']*'| auto| 1\b)?")


def linking(answer):
    return Site({"/": html(links("/page")), "/page": answer}).url()


def refused():
    return [linking(Response(status=403))], {"--exclude": "/page"}


def too_large():
    return [linking(html("word " * 1000)), "--config", write_file("crawl.toml", "max-body = 1000")], {"--max-body": "1MB"}


def badly_compressed():
    broken = Response(b"\x1f\x8b\x08" + bytes(7) + b"\xff" * 50, "text/html", headers={"Content-Encoding": "gzip"})
    return [linking(lambda it: html("fine") if it.headers["accept-encoding"] == "identity" else broken)], {}


def mislabelled():
    return [linking(Response(("<title>é</title><p>" + "crème brûlée " * 50).encode("cp1252"), "text/html; charset=utf-8"))], {}


def private_ca():
    site = Site({"/": html("fine")})
    return [f"https://a.test:{site.port}/", "--resolve", "a.test=127.0.0.1"], {"--ca-file": site.encrypt()}


def broken_robots():
    return [Site({"/": html("fine"), "/robots.txt": Response(status=500)}).url()], {}


def shell():
    script = Response("document.body.append('A text that a script has written.')", "text/javascript")
    return [Site({"/": html("<div id=app></div><script src=/app.js></script>"), "/app.js": script}).url()], {}


def printed_flags(summary, values):
    """Those of the last remedy. `values` has what the user must supply."""
    arguments = []
    for flag in FLAG.findall(summary.splitlines()[-1]):
        arguments += shlex.split(flag.replace("HOST", "127.0.0.1"))
        if flag in values:
            arguments.append(values[flag])
    return arguments


@pytest.mark.parametrize("nightly", [[], ["--refresh"]], ids=["once", "nightly"])
@pytest.mark.parametrize("provoke", [refused, too_large, badly_compressed, mislabelled, private_ca, broken_robots, shell])
def test_of_a_page(provoke, nightly):
    arguments, values = provoke()
    root = temporary_directory()
    command = ["crawl", *arguments, *nightly, *QUICK, "--strict", "--max-attempts", "1", "--allow-net", "127.0.0.1/32"]
    command += ["--out", root / "out", "--data-dir", root / "data"]
    summary = dolomedes(*command).finish(None).stdout
    contains(summary, "\nincomplete")
    contains(dolomedes(*command, *printed_flags(summary, values)).finish().stdout, "\ncomplete")


@pytest.mark.parametrize("kind", ["gone_held", "items_disallowed", "rules_outdated"])
def test_of_items(kind):
    site = Site({"/a": hits(range(50)), "/b": hits(range(50, 60))})
    start = [site.url("/a"), site.url("/b")]
    spider = Spider(start, {**HITS, "expect": {"items": {"min": 1}}})
    spider.round()
    if kind == "rules_outdated":
        spider.set_rules(start, {**HITS, "fields": {**FIELDS, "cost": FIELDS["price"]}})
    elif kind == "gone_held":
        site.routes["/a"] = hits(range(10))
    else:
        site.routes["/robots.txt"] = Response("User-agent: *\nDisallow: /b")
    how = "--quiet" if kind == "rules_outdated" else "--refresh"
    assert kind in spider.round(how=how)
    remedy = next(it["remedy"] for it in spider.shortfalls if it["kind"] == kind)
    assert not spider.round(next(it for it in FLAG.findall(remedy) if it != "--accept"), how=how)
