"""One page means the same to every command: `crawl`, `extract`, `rules try`, a scrape, a map and MCP."""

import asyncio
from dataclasses import dataclass, replace

import pytest
from mcp import Client

from api.harness import serve
from api.mcp_tools import use
from kit import Response, Site, dolomedes, html, links, redirect
from render.harness import LOCAL, crawl, json_lines, rule_file

REAL, STUB = "<h1>real</h1>", "<h1>stub</h1>"
RULE = {"name": "page", "each": {"css": "h1"}, "fields": {"heading": {"xpath": "."}}}


def refresh(content):
    return f'<meta http-equiv=refresh content="{content}">'


def after_cookie(content):
    return lambda request: html(REAL) if request.headers["Cookie"] else html(refresh(content) + STUB, headers={"Set-Cookie": "seen=1"})


def json_ld(text):
    return lambda body: html(body, head=f'<script type="application/ld+json">{text}</script>')


def wrong_length(body):
    page = html(body)
    return replace(page, body=page.body + " " * 10, cut_at=-10)


@dataclass
class Case:
    front: object
    heading: str | None = "real"  # None if there is no page.
    loss: str | None = None  # Every command says this.


SITES = {
    "plain": Case(html(REAL)),
    "redirect": Case(redirect("/real")),
    "refresh header": Case(html(STUB, headers={"Refresh": "0;url=/real"})),
    "meta refresh": Case(html(refresh("0;url=/real") + STUB)),
    "reload after a cookie": Case(after_cookie("0;url=/")),
    "reload without a URL": Case(after_cookie("0")),
    "reload every five minutes": Case(html(refresh("300;url=/") + REAL)),
    "endless reload": Case(html(refresh("0;url=/") + STUB), None),
    "endless reload without a URL": Case(html(refresh("0") + STUB), None),
    "challenge": Case(html(STUB, headers={"cf-mitigated": "challenge"}), None),
    "wrong length": Case(wrong_length(REAL)),
    "cut": Case(replace(html(REAL + " " * 200 + links("/real")), cut_at=200), loss="incomplete|ended early"),
    "undecodable": Case(Response(f"<!--{'é' * 50}--><h1>real".encode() + b"\xa3</h1>", "text/html; charset=utf-8"), "real\ufffd", "charset"),
}


def headings(items):
    return [item["data"]["heading"] for item in items]


async def through_mcp(server, url, rules):
    async with Client(f"{server.url}/mcp") as client:
        return await use(client, "try_rules", url=url, rules=rules), await use(client, "map", url=url)


@pytest.mark.parametrize("name", SITES)
def test_all_commands_agree(name):
    case = SITES[name]
    expected = [case.heading] if case.heading else []
    site = Site({"/": case.front, "/real": html(REAL), "/other": html("No heading")})
    rules = rule_file(RULE)

    job = crawl(site.url(), site.url("/other"), "--rules", rules, "--warc")
    extracted = dolomedes("extract", "--rules", rules, *job.out.glob("warc/*.gz")).finish(None)
    tried = dolomedes("rules", "try", rules, site.url(), *LOCAL).finish(None)
    for items in job.items(), json_lines(extracted.stdout), json_lines(tried.stdout):
        assert headings(items) == expected
    shortfalls = job.record(site.url()).get("shortfalls", [])
    assert bool(shortfalls) == bool(case.loss or not expected)

    server = serve()
    scraped = server.scrape(site.url(), onlyMainContent=False, rules={"rules": [RULE]})
    mapped = server.call("POST", "/v2/map", {"url": site.url()})
    if not expected:
        assert (scraped.status, mapped.status) == (424, 424)
        return
    document = scraped.ok()["data"]
    tool, tool_map = asyncio.run(through_mcp(server, site.url(), rules.read_text()))
    assert [document["markdown"].strip("# \n")] == headings(document["metadata"]["items"]) == headings(tool["items"]) == expected

    said = [reply.get("warning") or "" for reply in (document, mapped.ok(), tool, tool_map)]
    said += [command.stderr.partition("warning: ")[2] for command in (extracted, tried)]
    said.append(" ".join(shortfall["cause"] for shortfall in shortfalls))
    for text in said:
        assert any(word in text for word in case.loss.split("|")) if case.loss else not text, said


@pytest.mark.parametrize("key", [{}, {"key": ["heading"]}])
@pytest.mark.parametrize("page", [json_ld('{"name": "Lamps"}'), json_ld('{"name": "The "best" lamps"}'), json_ld('{"a": {'), wrong_length])
def test_a_note_that_is_no_loss_keeps_no_removed_item(page, key):
    site = Site({"/": page("".join(f"<h1>{number}</h1>" for number in range(5)))})
    job = crawl(site.url(), "--rules", rule_file(RULE | key), "--metadata", "--refresh", "--only-changes", "--strict")
    site.routes["/"] = page("".join(f"<h1>{number}</h1>" for number in range(4)))
    assert [item.get("change") for item in job.run().items()].count("gone") == 1


@pytest.mark.parametrize("hop", [html(links("/private")), redirect("/private"), html(refresh("0;url=/private"))])
def test_no_command_is_led_to_a_disallowed_page(hop):
    site = Site({"/robots.txt": Response("User-agent: *\nDisallow: /private"), "/": html(links("/hop")), "/hop": hop})
    rules = rule_file({"name": "links", "follow": [{"css": "a::attr(href)"}]})
    tried = dolomedes("rules", "try", rules, site.url(), "--follow", "3", "--delay", "0", *LOCAL).finish()
    assert "robots.txt disallows" in tried.stderr
    crawl(site.url(), "--rules", rules)
    serve().scrape(site.url("/hop"))
    assert (len(site.requests("/hop")), site.requests("/private")) == (3, [])
