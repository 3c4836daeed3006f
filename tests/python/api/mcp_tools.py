"""The official MCP client goes from a URL to rules to a job's items, over both transports."""

import asyncio
import json
import socket
import subprocess

import pytest
from mcp import Client, StdioServerParameters

from kit import Site, binary, contains, each_once, equal, free_port, html, links, output_of, temporary_directory, wait_for

from .harness import api_flags, serve

PRODUCTS = {f"/p/{n}": {"name": f"Oak desk {n}", "price": 100.5 + n} for n in range(12)}


async def use(client, tool, **arguments):
    result = await client.call_tool(tool, arguments)
    assert not result.is_error, result.content
    assert len(result.content[0].text) < 30_000
    return json.loads(result.content[0].text)


async def collect(client, site):
    start = await use(client, "scrape", url=site.url())
    rest = await use(client, "scrape", url=site.url(), offset=start["next_offset"])
    equal(((start["content"] + rest["content"]).count("é"), rest["next_offset"]), (6_000, None))
    each_once((await use(client, "map", url=site.url(), search="/p/"))["urls"], site.urls(*PRODUCTS))
    wanted = [{**product, "url": site.url(path)} for path, product in PRODUCTS.items()]
    rules = (await use(client, "draft_rules", url=site.url("/p/1"), examples={"name": "Oak desk 1", "price": "101.5"}))["rules"]
    equal([item["data"] for item in (await use(client, "try_rules", url=site.url("/p/2"), rules=rules))["items"]], [wanted[2]])
    contains((await use(client, "rules_manual"))["content"], "css")
    for forbidden in ["allow_net", "sink", "ignore_robots"]:
        assert (await client.call_tool("start_job", {"urls": [site.url()], forbidden: True})).is_error
    job = (await use(client, "start_job", urls=[site.url()], rules=rules))["job"]
    equal((await use(client, "job_status", job=job, wait_seconds=50))["state"], "finished")
    items, cursor = [], ""
    while not items or cursor:
        page = await use(client, "job_results", job=job, cursor=cursor)
        items += [item["data"] for item in page["items"]]
        cursor = page["cursor"] if page["has_more"] or not page["job_has_ended"] else ""
    equal(sorted(items, key=lambda item: item["price"]), wanted)
    first = await use(client, "job_changes", job=job)
    equal((first["changes"], (await use(client, "job_changes", job=job, cursor=first["cursor"]))["changes"]), ([], []))
    equal([(it["change"], it["data"]) for it in (await use(client, "job_changes", job=job, item=site.url("/p/2")))["changes"]], [("new", wanted[2])])
    contains(json.dumps(await use(client, "why", job=job, url=site.url("/p/1"))), "fetched")


def shop():
    routes = {path: html("<h1>{name}</h1><p class=price>${price}</p>".format(**product)) for path, product in PRODUCTS.items()}
    return Site({"/": html(f"<article><h1>Home</h1><p>{'café ' * 6_000}</p></article>{links(*routes)}"), **routes})


@pytest.mark.parametrize("mode", ["auto", "legacy"])
def test_over_http(mode):
    server, site = serve(), shop()

    async def run():
        async with Client(f"{server.url}/mcp", mode=mode) as client:
            await collect(client, site)

    asyncio.run(run())


def test_two_clients_share_a_server_on_standard_input():
    address = ("127.0.0.1", free_port())
    flags = ["--listen", "{}:{}".format(*address), "--data-dir", str(temporary_directory()), *api_flags()]
    command, site = StdioServerParameters(command=binary(), args=["mcp", *flags]), shop()
    started, joined, left = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def first():
        async with Client(command, mode="legacy") as client:
            await use(client, "scrape", url=site.url("/p/1"))
            started.set()
            await joined.wait()
        left.set()

    async def second():
        await started.wait()
        async with Client(command) as client:
            joined.set()
            await left.wait()
            await collect(client, site)

    async def both():
        await asyncio.gather(first(), second())

    asyncio.run(both())

    def is_closed():
        with socket.socket() as probe:
            return probe.connect_ex(address) != 0

    wait_for("the server's end", is_closed)


def test_the_guard_and_the_roles_apply():
    server, site = serve("--require-token"), shop()
    reader = output_of("cluster", "token", "create", "--role", "read", "--data-dir", server.data)
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "scrape", "arguments": {"url": site.url()}}}
    headers = {"Accept": "application/json, text/event-stream", "MCP-Protocol-Version": "2025-06-18"}
    server.call("POST", "/mcp", call, headers).refused(401)
    headers["Authorization"] = f"Bearer {reader}"
    server.call("POST", "/mcp", call, {**headers, "Origin": "http://site.test"}).refused(403)
    contains(server.call("POST", "/mcp", call, headers).text, "role `write`")
    assert not site.log


def test_a_model_tries_list_to_detail_rules_and_searches_the_result():
    server, site = serve(), shop()
    rules = "rules: [{name: list, follow: [{css: a, rule: product}]}, {name: product, fields: {name: {css: h1}}}]"

    async def run():
        async with Client(f"{server.url}/mcp") as client:
            request = (await use(client, "try_rules", url=site.url(), rules=rules, rule=""))["requests"][0]
            equal((await use(client, "try_rules", rules=rules, **request))["items"][0]["data"], {"name": "Oak desk 0"})
            await use(client, "draft_rules", url=site.url("/p/1"), examples={"price": 101.5})
            await use(client, "start_job", urls=[site.url()], name="shop")
            await use(client, "job_status", job="shop", wait_seconds=50)
            equal([job["name"] for job in (await use(client, "list_jobs"))["jobs"]], ["shop"])
            equal([page["url"] for page in (await use(client, "search_results", job="shop", query="OAK $107.5"))["pages"]], site.urls("/p/7"))

    asyncio.run(run())
    assert server.call("POST", "/v1/map", {"url": site.url()}, {"Origin": server.url}).ok()["links"]
    site.routes["/p"] = html(links("/", "/p/1"))
    each_once(server.call("POST", "/v1/map", {"url": site.url("/p")}).ok()["links"], site.urls("/p", "/p/1"))


def test_the_error_for_a_broken_line_has_no_id():
    command = [binary(), "mcp", "--data-dir", temporary_directory(), "--listen", f"127.0.0.1:{free_port()}", "--browser", "none"]
    reply = json.loads(subprocess.run(command, input="{broken\n", capture_output=True, text=True, timeout=60).stdout)
    assert (sorted(reply), reply["error"]["code"]) == (["error", "jsonrpc"], -32700)
