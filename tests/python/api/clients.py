"""What Firecrawl's other clients send and read: version 1, watchers, webhooks, actions and the reference's meaning of options."""

import base64
import json

import pytest
from firecrawl import V1FirecrawlApp
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from kit import Gate, Response, Site, contains, each_once, equal, html, links, output_of, redirect, wait_for

from .contract import SECRET, posts, receiver
from .harness import serve


def pages(*paths):
    return {path: html(f"<h1>{path}</h1>") for path in paths}


def crawl(server, url, **options):
    job = server.call("POST", "/v2/crawl", {"url": url, **options}).ok()["id"]
    return sorted("/" + page.metadata.url.split("/", 3)[3] for page in server.finished(job).data)


def test_version_one():
    server, site = serve(), Site({"/": html(links("/a", "/a/b/c")), **pages("/a", "/a/b/c")})
    client = V1FirecrawlApp(api_url=server.url, api_key="unused")
    contains(client.scrape_url(site.url("/a")).markdown, "/a")
    each_once(client.map_url(site.url()).links, site.urls("/", "/a", "/a/b/c"))
    done = client.crawl_url(site.url(), max_depth=2, ignore_sitemap=True, poll_interval=1)
    each_once([page.metadata["url"] for page in done.data], site.urls("/", "/a"))
    equal(server.client.get_queue_status().jobs_in_queue, 0)
    assert server.get("/v2/team/credit-usage")["success"]


def test_change_tracking_spans_scrapes_and_crawls():
    server, site = serve(), Site({"/": html("<h1>Shop</h1><p>Oak 10</p>" + links("/a")), **pages("/a")})
    formats = ["markdown", {"type": "changeTracking", "modes": ["git-diff"]}]

    def scrape(path, formats=formats):
        return server.client.scrape(site.url(path), formats=formats).change_tracking

    equal(scrape("/"), {"previousScrapeAt": None, "changeStatus": "new", "visibility": "visible"})
    equal(scrape("/")["changeStatus"], "same")
    site.routes["/"] = html("<h1>Shop</h1><p>Oak 12</p>" + links("/a"))
    job = server.call("POST", "/v2/crawl", {"url": site.url(), "scrapeOptions": {"formats": formats}}).ok()["id"]
    for _ in range(2):
        front, other = (page.change_tracking for page in sorted(server.finished(job).data, key=lambda page: page.metadata.url))
        equal((front["changeStatus"], other["changeStatus"]), ("changed", "new"))
        contains(front["diff"]["text"], "-Oak 10\n+Oak 12")
        equal([it["content"] for it in front["diff"]["json"]["files"][0]["chunks"][0]["changes"] if it["type"] == "add"], ["+Oak 12"])
        equal(scrape("/")["changeStatus"], "same")

    equal(scrape("/", [{"type": "changeTracking", "modes": [], "tag": "other"}])["changeStatus"], "new")
    site.routes["/a"] = Response(status=500)
    assert scrape("/a") is None
    del site.routes["/a"]
    equal(scrape("/a")["changeStatus"], "removed")
    equal(V1FirecrawlApp(api_url=server.url, api_key="unused").scrape_url(site.url(), formats=["changeTracking"]).changeTracking.changeStatus, "same")
    server.call("POST", "/v2/scrape", {"url": site.url(), "formats": [{"type": "changeTracking", "modes": ["json"]}]}).refused(400)


def test_crawl_options():
    other = Site({"/old": redirect("/new"), "/new": html(links("/deeper")), **pages("/deeper")})
    site = Site({"/": html(links("/a?x=1", "/a?x=2", other.url("/old", "other.test"))), **pages("/a", "/listed")})
    site.routes["/sitemap.xml"] = Response(f"<urlset><url><loc>{site.url('/listed')}</loc></url></urlset>", "application/xml")
    server = serve()
    equal(crawl(server, site.url(), ignoreQueryParameters=True, allowExternalLinks=True), ["/", "/a", "/listed", "/new"])
    equal(crawl(server, site.url(), sitemap="only"), ["/", "/listed"])
    for guess in [html("Every path has this page"), Response(status=503)]:
        site.routes["/sitemap.xml"] = guess
        equal(crawl(server, site.url(), excludePaths=["^/a"]), ["/"])


def test_a_section_that_has_moved_is_crawled_at_its_new_place():
    server = serve()
    cases = [
        ("other.test", "/new", ["/new", "/new/child"]),
        ("site.test", "/new", ["/new", "/new/child"]),
        ("other.test", "/", ["/", "/beside", "/new/child"]),
        ("other.test", "/index.html", ["/beside", "/index.html", "/new/child"]),
        ("site.test", "/", ["/"]),
    ]
    for host, target, expected in cases:
        site = Site({target: html(links("/beside", "/new/child")), **pages("/beside", "/new/child")})
        site.routes["/manual/"] = redirect(site.url(target, host))
        equal(crawl(server, site.url("/manual/", "site.test")), expected)


def test_options_mean_what_the_reference_says():
    site = Site({"/docs": html(links("/docs/a?page=2", "/docsearch", "/docs/gone")), "/old": redirect("/docs/a"), **pages("/docs/a", "/docsearch")})
    server = serve("--dialect", "firecrawl")
    equal(crawl(server, site.url("/docs"), excludePaths=["page"]), ["/docs", "/docs/a?page=2", "/docs/gone"])
    equal(crawl(server, site.url("/docs"), includePaths=["^/docs/a$"]), ["/docs/a?page=2"])
    urls = site.urls("/old", "/docs/a", "/gone")
    found = server.finished(server.client.start_batch_scrape(urls).id).data
    each_once([(page.metadata.source_url, page.metadata.status_code) for page in found], zip(urls, [200, 200, 404]))


def test_a_job_is_started_once_and_fails_without_a_page():
    server, site = serve(), Site({})
    first, second = (server.call("POST", "/v2/crawl", {"url": site.url("/typo")}, {"Idempotency-Key": "k"}).ok()["id"] for _ in range(2))
    equal((first, len(first)), (second, 36))
    equal(server.finished(first).status, "failed")
    contains(server.get(f"/v2/crawl/{first}")["error"], "status_404")


def test_tags_cannot_imitate_our_keys():
    head = "".join(f'<meta name="{name}" content="x">' for name in ["keywords", "twitter:card", "url", "status_code", "error", "csrf-token"])
    site = Site({"/": html("<script>1</script><p>From <b>10</b> to <b>20</b> <a href=/a>a</a>", head=head)})
    server = serve()
    page = server.scrape(site.url(), formats=["html"], onlyMainContent=False, skipTlsVerification=True, proxy="auto").ok()["data"]
    equal(sorted(key for key, value in page["metadata"].items() if value == "x"), ["keywords", "twitter:card"])
    contains(page["html"], site.url("/a"), but_not=["<script"])
    equal(server.scrape(site.url(), includeTags=["b"]).ok()["data"]["markdown"].split(), ["**10**", "**20**"])


def test_a_watcher_gets_each_document_with_its_token_as_the_subprotocol():
    gate = Gate(html("Last"))
    server, site = serve("--allow-http", "crawler"), Site({"/": html(links("/a")), "/a": gate})
    token = output_of("cluster", "token", "create", "--role", "write", "--data-dir", server.data)
    headers = {"Authorization": f"Bearer {token}", "Host": "crawler:3002"}
    job = server.call("POST", "/v2/crawl", {"url": site.url()}, headers).ok()["id"]
    server.call("GET", "/v1/jobs", headers={"Host": "crawler:3002"}).refused(401)
    server.call("GET", "/v1/jobs", headers={**headers, "Host": "other:3002"}).refused(403, "--allow-http")
    address = f"ws://{server.http_address}/v2/crawl/{job}"
    with pytest.raises(InvalidStatus, match="401"):
        connect(address, subprotocols=["wrong"])
    with connect(address, subprotocols=[token]) as socket:
        events = [json.loads(socket.recv()) for _ in range(2)]
        gate.opened.set()
        events += map(json.loads, socket)
    equal([event["type"] for event in events], ["catchup", "document", "document", "done"])


def test_page_webhooks_come_in_order_and_survive_a_crash():
    gate = Gate(Response())
    hook = receiver(lambda request: gate(request) if len(posts(hook)) == 3 else Response())
    quiet = receiver(Response())
    server, site = serve("--webhook-secret", SECRET), Site({"/": html(links("/a", "/b")), **pages("/a", "/b")})
    unheard = server.client.start_crawl(site.url(), webhook={"url": quiet.url("/hook"), "events": ["failed"]}).id
    job = server.client.start_crawl(site.url(), webhook={"url": hook.url("/hook"), "events": ["started", "page", "completed"]}).id
    gate.wait()
    server.kill()
    server.start()
    for name in [job, unheard]:
        wait_for("the delivery", lambda: server.get(f"/v1/jobs/{name}")["webhook"] is None)
    events = {event["webhookId"]: event for event in (json.loads(body) for _, body in posts(hook))}
    assert len(events) < len(posts(hook)) and not posts(quiet)
    equal([event["type"] for event in events.values()], ["crawl.started", *["crawl.page"] * 3, "crawl.completed"])
    each_once([page["metadata"]["url"] for event in events.values() for page in event["data"]], site.urls("/", "/a", "/b"))


def test_waits_actions_and_screenshots():
    script = "<script>setTimeout(() => late.textContent = 'La' + 'te', 2500)</script>"
    site = Site({"/": html(f"<p id=late>Soon</p><button onclick=\"this.textContent = 'Cli' + 'cked'\">Go</button>{script}")})
    server = serve(browser=True)
    options = {"waitFor": 3000, "actions": [{"type": "click", "selector": "button"}], "onlyMainContent": False}
    page = server.scrape(site.url(), formats=["rawHtml", "screenshot"], **options).ok()["data"]
    contains(page["rawHtml"], ">Late<", ">Clicked<")
    assert base64.b64decode(page["screenshot"].removeprefix("data:image/png;base64,")).startswith(b"\x89PNG")
    job = server.call("POST", "/v2/batch/scrape", {"urls": [site.url()], "formats": ["rawHtml"], **options}).ok()["id"]
    contains(server.finished(job).data[0].raw_html, ">Late<", ">Clicked<")


def test_a_second_round_adds_only_what_has_changed():
    site = Site({"/": html(links("/a", "/gone")), **pages("/a")})
    server = serve()
    rules = {"rules": [{"name": "page", "fields": {"title": {"css": "h1"}}}]}
    job = server.call("POST", "/v2/crawl", {"url": site.url(), "scrapeOptions": {"rules": rules}}).ok()["id"]
    server.finished(job)
    site.routes["/a"] = html("<h1>New</h1>" + links("/b"))
    site.routes |= pages("/b")
    server.call("POST", f"/v1/jobs/{job}/refresh", {}).ok()
    wait_for("the round", lambda: len(server.get(f"/v1/jobs/{job}/rounds")["rounds"]) == 2)
    server.finished(job)
    status = server.get(f"/v2/crawl/{job}")
    found = [(page["metadata"]["url"], page["metadata"].get("change", "")) for page in status["data"]]
    each_once(found, zip(site.urls("/", "/a", "/a", "/b", "/gone", "/gone"), ["", "", "changed", "new", "", "gone"]))
    contains(status["warning"], "has run again")
    equal(len(server.get(f"/v2/crawl/{job}/errors")["errors"]), 1)
    rounds = server.get(f"/v1/jobs/{job}/rounds")["rounds"]
    equal([each["rules"]["page"] for each in rounds], [{"items": n, "filled": {"title": n}} for n in (1, 2)])
    server.call("GET", f"/v2/crawl/{job}?skip=1").refused(400, "next")


def test_what_has_no_effect_is_told():
    site = Site({"/robots.txt": Response("User-agent: *\nDisallow: /private", "text/plain"), **pages("/", "/private")})
    server = serve()
    contains(server.scrape(site.url(), render="never", waitFor=10).ok()["data"]["warning"], "waitFor")
    server.scrape(site.url(), render="never", formats=["screenshot"]).refused(400, "render: never")
    job = server.call("POST", "/v2/crawl", {"url": site.url("/private")}).ok()["id"]
    server.finished(job)
    contains(server.get(f"/v2/crawl/{job}")["error"], "robots.txt disallows")
