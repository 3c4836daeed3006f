"""Runs Firecrawl's real clients against `serve`. It is part of `tests/run --long`, in a namespace with only loopback."""

import asyncio
import json
import os
import socket
import subprocess
from pathlib import Path

import pytest
from mcp import Client, StdioServerParameters

from api.harness import serve
from kit import Gate, Site, contains, each_once, equal, html, links, temporary_directory, wait_for

CLIENTS = Path.home() / ".cache/dolomedes-clients"
PROGRAMS = CLIENTS / "node_modules/.bin"
PATHS = ["/docs", "/docs/a", "/docs/b"]
OLD_SDK = """
import json, sys
from firecrawl import FirecrawlApp, ScrapeOptions
app, url = FirecrawlApp(api_url=sys.argv[1], api_key="unused"), sys.argv[2]
crawl = app.crawl_url(url, scrape_options=ScrapeOptions(formats=["markdown"]), poll_interval=1)
batch = app.batch_scrape_urls([url], formats=["markdown"], poll_interval=1)
print(json.dumps({"markdown": [app.scrape_url(url, formats=["markdown"]).markdown, batch.data[0].markdown],
                  "map": app.map_url(url).links, "crawl": [page.metadata["sourceURL"] for page in crawl.data]}))
"""
SDK = """
import json, sys, threading
from firecrawl import Firecrawl
from firecrawl.v2.types import ScrapeOptions
app, url = Firecrawl(api_url=sys.argv[1], api_key="unused"), sys.argv[2]
job = app.start_crawl(url, scrape_options=ScrapeOptions(formats=["markdown"]))
watcher, pages, done = app.watcher(job.id, kind="crawl", poll_interval=30), [], threading.Event()
watcher.add_event_listener("document", lambda event: pages.append(event["data"]["metadata"]["sourceURL"]))
watcher.add_event_listener("done", lambda _: done.set())
watcher.start()
assert done.wait(60) and len(app.get_crawl_status(job.id).data) == len(pages)
batch = app.batch_scrape([url], formats=["markdown"], poll_interval=1)
print(json.dumps({"markdown": [app.scrape(url, formats=["markdown"]).markdown, batch.data[0].markdown],
                  "map": [link.url for link in app.map(url).links], "crawl": pages}))
"""
JAVASCRIPT = """
import Firecrawl from "@mendable/firecrawl-js";
const [apiUrl, url] = process.argv.slice(1);
const app = new Firecrawl({ apiUrl, apiKey: "unused" });
const watcher = app.watcher((await app.startCrawl(url)).id, { kind: "crawl" });
const pages = [];
watcher.on("document", (page) => pages.push(page.metadata.sourceURL));
watcher.on("error", (error) => { console.error(error); process.exit(1); });
await watcher.start();
const markdown = [(await app.scrape(url)).markdown, (await app.batchScrape([url])).data[0].markdown];
console.log(JSON.stringify({ markdown, map: (await app.map(url)).links.map((link) => link.url), crawl: pages }));
"""


@pytest.fixture
def lab():
    # The clients have addresses of their own, such as those of their telemetry.
    assert [name for _, name in socket.if_nameindex() if name.startswith(("e", "w", "v"))] == [], "run it with `unshare --net`"
    site = Site({path: html(f"<h1>Lamps</h1>{links(*PATHS)}") for path in PATHS})
    server = serve()
    environment = {
        "PATH": f"{PROGRAMS}:{os.environ['PATH']}",
        "HOME": str(temporary_directory()),
        "FIRECRAWL_API_URL": server.url,
        "FIRECRAWL_API_KEY": "fc-unused",
        "FIRECRAWL_NO_TELEMETRY": "1",
        "FIRECRAWL_NO_UPDATE_CHECK": "1",
    }
    return server, site, environment


def run(environment, *command):
    ended = subprocess.run(command, env=environment, cwd=CLIENTS, capture_output=True, text=True, timeout=120, stdin=subprocess.DEVNULL)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


@pytest.mark.parametrize(
    "command",
    [
        [CLIENTS / "python-2.16.5/bin/python", "-c", OLD_SDK],
        [CLIENTS / "python-4.30.4/bin/python", "-c", SDK],
        [CLIENTS / "python-4.63.0/bin/python", "-c", SDK],
        ["node", "--input-type=module", "-e", JAVASCRIPT],
    ],
    ids=["2.16", "4.30", "4.63", "npm"],
)
def test_an_sdk(lab, command):
    server, site, environment = lab
    found = json.loads(run(environment, *command, server.url, site.url("/docs")))
    for text in found["markdown"]:
        contains(text, "# Lamps")
    each_once(found["map"], site.urls(*PATHS))
    each_once(found["crawl"], site.urls(*PATHS))


def test_the_command_line(lab):
    server, site, environment = lab
    url = site.url("/docs")
    contains(run(environment, "firecrawl", "scrape", url), "# Lamps")
    contains(run(environment, "firecrawl", "map", url), *site.urls(*PATHS))
    contains(run(environment, "firecrawl", "crawl", url, "--wait", "--poll-interval", "1"), "completed", *site.urls(*PATHS))
    site.routes["/docs/b"] = Gate(html("Late"))
    run(environment, "firecrawl", "crawl", url)
    job = wait_for("the job", lambda: server.get("/v2/crawl/active")["crawls"])[0]["id"]
    contains(run(environment, "firecrawl", "crawl", job, "--status"), "scraping")
    run(environment, "firecrawl", "crawl", job, "--cancel")
    equal(server.get(f"/v1/jobs/{job}")["state"], "cancelled")


def test_the_mcp_server(lab):
    server, site, environment = lab
    url = site.url("/docs")

    async def use():
        async with Client(StdioServerParameters(command=str(PROGRAMS / "firecrawl-mcp"), env=environment), mode="legacy") as client:

            async def call(tool, **arguments):
                result = await client.call_tool(f"firecrawl_{tool}", arguments)
                assert not result.is_error, result.content
                return result.content[0].text

            contains(await call("scrape", url=url, formats=["markdown"], parsers=["pdf"]), "# Lamps")
            contains(await call("map", url=url), *site.urls(*PATHS))
            await call("crawl", url=url)
            job = server.get("/v1/jobs")["jobs"][0]["name"]
            server.finished(job)
            contains(await call("check_crawl_status", id=job), "completed", *site.urls(*PATHS))

    asyncio.run(use())
