"""End-to-end tests of the HTTP API in docs/api.md. Needs firecrawl-py, langchain-community and Chromium."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import cache
from urllib.parse import quote, urlsplit

import pytest
from firecrawl import Firecrawl
from firecrawl.v2.types import ScrapeOptions
from langchain_community.document_loaders import FireCrawlLoader

from kit import (
    TIMEOUT, Gate, Response, Site, cleanup, contains, each_once, equal, html, links, output_of, redirect,
    temporary_directory, wait_for,
)  # fmt: skip

from .harness import serve, set_copies, settings, three_nodes

POLL = {"poll_interval": 0.2, "timeout": TIMEOUT}
PROSE = "Raft spiders hunt on the surface of ponds, and feel the ripples of their prey with their front legs. " * 6
ARTICLE = html(
    '<nav><a href="/docs/">Site menu</a></nav>'
    f'<main><h1>Spiders</h1><p>{PROSE}</p><p>Größe: <b>22 mm</b>. <a href="b">Next page</a></p>'
    '<p class="advert">Buy a net</p><p class="price">12.50</p></main><footer>Small print</footer>',
    "Spiders &amp; ponds",
    head='<meta name="description" content="About spiders"><meta property="og:title" content="Shared title">',
    lang="en",
)
RULES = {"rules": [{"name": "offer", "each": {"css": ".price"}, "fields": {"price": {"xpath": ".", "type": "number"}}}]}
DOCS = ["/docs/", "/docs/a", "/docs/b", "/docs/deep/c", "/docs/unlinked"]


def manual():
    site = Site({
        "/docs/": html(f"<p>Contents</p>{links('a', 'b', '/blog')}"),
        "/docs/a": ARTICLE,
        "/docs/b": html(f"<p>Page B</p>{links('deep/c')}"),
        "/docs/deep/c": html("<p>Page C</p>"),
        "/docs/unlinked": html("<p>Only in the sitemap</p>"),
        "/blog": html("<p>Blog</p>"),
    })  # fmt: skip
    entry = f"<url><loc>{site.url('/docs/unlinked')}</loc></url>"
    sitemap = f'<urlset xmlns="http://www.sitemaps.org/schemas/sitemap/0.9">{entry}</urlset>'
    site.routes["/sitemap.xml"] = Response(sitemap, "application/xml")
    site.routes["/robots.txt"] = Response(f"User-agent: *\nDisallow: /private\nSitemap: {site.url('/sitemap.xml')}\n")
    return site


def chain(length, held):
    """A site whose pages each link to the next. One of them waits for the gate."""
    routes = {f"/{n}": html(f"<p>Page {n}.</p>{links(min(n + 1, length - 1))}") for n in range(length)}
    gate = routes[f"/{held}"] = Gate(routes[f"/{held}"])
    return Site(routes), gate


def urls(job):
    equal(job.status, "completed")
    return [page.metadata.url for page in job.data]


def by_path(job):
    return {urlsplit(page.metadata.url).path: page for page in job.data}


def load(api, url, mode, **params):
    return FireCrawlLoader(url, api_key="unused", api_url=api.url, mode=mode, params=params).load()


def test_scrape():
    api, site = serve(), manual()
    url = site.url("/docs/a")
    page = api.client.scrape(url)
    contains(page.markdown, "# Spiders", "Größe: **22 mm**", f"[Next page]({site.url('/docs/b')})", but_not=["Site menu"])
    equal((page.html, page.raw_html, page.links, page.warning), (None,) * 4)
    meta = page.metadata
    equal((meta.source_url, meta.url, meta.status_code, meta.language), (url, url, 200, "en"))
    equal((meta.title, meta.description, meta.og_title), ("Spiders & ponds", "About spiders", "Shared title"))
    contains(meta.content_type, "text/html")

    page = api.client.scrape(url, formats=["html", "rawHtml", "links"])
    equal((page.markdown, page.raw_html), (None, ARTICLE.body))
    contains(page.html, "<b>22 mm</b>", but_not=["Site menu"])
    each_once(page.links, site.urls("/docs/", "/docs/b"))

    site.routes["/old"] = redirect("/docs/a")
    meta = api.client.scrape(site.url("/old"), max_age=3600000).metadata
    equal((meta.source_url, meta.url), (site.url("/old"), url))
    equal(len(site.requests("/docs/a")), 3)


def test_tags_and_rules():
    api, site = serve(), manual()
    url = site.url("/docs/a")
    for options, present, absent in [
        ({"only_main_content": False}, ["Site menu", "Small print", "Spiders"], []),
        ({"exclude_tags": [".advert"]}, ["Spiders"], ["Buy a net", "Site menu"]),
        ({"include_tags": ["nav", "h1"]}, ["Site menu", "Spiders"], ["ripples"]),
        ({"include_tags": ["main"], "exclude_tags": ["b"]}, ["ripples"], ["22 mm", "Small print"]),
    ]:
        formats = ["markdown", "html"]
        scraped = api.client.scrape(url, formats=formats, **options)
        [crawled] = api.client.batch_scrape([url], formats=formats, poll_interval=0.2, wait_timeout=TIMEOUT, **options).data
        for text in [scraped.markdown, scraped.html]:
            contains(text, *present, but_not=absent)
        equal((crawled.markdown, crawled.html), (scraped.markdown, scraped.html))
    for rules in [RULES, json.dumps(RULES)]:
        [item] = api.scrape(url, rules=rules).ok()["data"]["metadata"]["items"]
        equal(item["data"], {"price": 12.5})
    api.scrape(url, includeTags=["p["]).refused(400, "p[")
    api.scrape(url, rules={"rules": [{"name": "x", "feilds": {}}]}).refused(400, "feilds")


def test_map_site():
    api, site = serve(), manual()
    site.routes["/"] = html(links("/docs/a", "/docs/a#top", "/blog?page=1", "/blog?page=2", site.url("/", "other.test")))

    def found(**options):
        return [link.url for link in api.client.map(site.url(), **options).links if link.url != site.url()]

    linked = site.urls("/docs/a", "/blog")
    each_once(found(), [*linked, site.url("/docs/unlinked")])
    each_once(found(sitemap="skip"), linked)
    each_once(found(sitemap="only"), site.urls("/docs/unlinked"))
    each_once(found(search="docs unlinked"), site.urls("/docs/unlinked"))
    equal(len(found(search="blog", ignore_query_parameters=False)), 2)
    equal(len(api.client.map(site.url(), limit=2).links), 2)
    equal(site.requests("/docs/a"), [])


def test_crawl():
    api, site = serve(), manual()
    job = api.client.crawl(site.url("/docs/"), **POLL)
    each_once(urls(job), site.urls(*DOCS))
    equal((job.completed, job.total), (5, 5))
    scraped, crawled = api.client.scrape(site.url("/docs/a")), by_path(job)["/docs/a"]
    equal((crawled.markdown, crawled.metadata), (scraped.markdown, scraped.metadata))
    job = api.client.crawl(site.url("/docs/"), scrape_options=ScrapeOptions(formats=["rawHtml", "links"]), **POLL)
    page = by_path(job)["/docs/a"]
    equal((page.markdown, page.raw_html), (None, ARTICLE.body))
    each_once(page.links, site.urls("/docs/", "/docs/b"))


def test_crawl_options():
    api, site = serve(), manual()
    variants = [
        ({"sitemap": "skip"}, DOCS[:4]),
        ({"crawl_entire_domain": True}, [*DOCS, "/blog"]),
        ({"exclude_paths": ["^/docs/b$"]}, ["/docs/", "/docs/a", "/docs/unlinked"]),
        ({"include_paths": ["^/docs/[ab]?$"]}, DOCS[:3]),
        ({"exclude_paths": ["^http://.*/b$"], "regex_on_full_url": True, "sitemap": "skip"}, DOCS[:2]),
        ({"max_discovery_depth": 1, "sitemap": "skip"}, DOCS[:3]),
    ]
    jobs = [api.client.start_crawl(site.url("/docs/"), **options).id for options, _ in variants]
    for job, (options, paths) in zip(jobs, variants):
        equal((options, sorted(urls(api.finished(job)))), (options, sorted(site.urls(*paths))))


def test_crawl_limit():
    api, site = serve(), manual()
    job = api.client.crawl(site.url("/docs/"), limit=3, **POLL)
    equal((len(urls(job)), job.completed, job.total), (3, 3, 3))


def test_batch():
    api, site = serve(), manual()
    site.routes["/old"] = redirect("/blog")
    job = api.client.start_batch_scrape(site.urls("/docs/a", "/docs/b", "/old", "/gone", "/private")).id
    api.finished(job)
    result = api.client.get_batch_scrape_status(job)
    each_once(urls(result), site.urls("/docs/a", "/docs/b", "/blog", "/gone"))
    contains(by_path(result)["/docs/b"].markdown, "Page B")
    equal(by_path(result)["/blog"].metadata.source_url, site.url("/old"))
    errors = api.client.get_batch_scrape_errors(job)
    equal(([error.url for error in errors.errors], errors.robots_blocked), (site.urls("/gone"), site.urls("/private")))
    equal(site.requests("/docs/deep/c"), [])


def test_batch_accounts_for_every_url():
    api, site, other = serve(), Site({}), Site({"/target": html("<p>Moved here</p>")})
    paths = ["/a/b/a/b/a/b/a/b/a/b", "/noindex", "/data.json", "/notes.txt", "/empty", "/copy1", "/copy2", "/logo.png"]
    site.routes.update(dict.fromkeys(paths, html("<p>Same text</p>")))
    site.routes.update({
        "/noindex": html("<p>Unlisted</p>", head='<meta name="robots" content="noindex">'),
        "/data.json": Response('{"legs": 8}', "application/json"),
        "/notes.txt": Response("Plain notes"),
        "/empty": Response(status=204),
        "/logo.png": Response(b"\x89PNG\r\n\x1a\n", "image/png"),
        "/away": redirect(other.url("/target", "other.test")),
        "/loop": redirect("/loop"),
    })  # fmt: skip
    job = api.client.start_batch_scrape(site.urls(*paths, "/away", "/loop")).id
    found = urls(api.finished(job)) + [error.url for error in api.client.get_batch_scrape_errors(job).errors]
    each_once(found, [*site.urls(*paths, "/loop"), other.url("/target", "other.test")])


def test_batch_keeps_the_given_urls():
    api, site = serve(), Site({"/offer": lambda request: html(f"<p>{request.url}</p>")})
    given = site.urls("/offer?utm_source=mail", "/offer?utm_source=feed")
    job = api.client.start_batch_scrape(given).id
    found = [page.metadata.source_url for page in api.finished(job).data]
    each_once(found + [error.url for error in api.client.get_batch_scrape_errors(job).errors], given)


def test_langchain():
    api, site = serve(), manual()
    [page] = load(api, site.url("/docs/a"), "scrape")
    contains(page.page_content, "# Spiders")
    equal(page.metadata["title"], "Spiders & ponds")
    each_once([page.metadata["source_url"] for page in load(api, site.url("/docs/"), "crawl")], site.urls(*DOCS))
    mapped = {page.page_content for page in load(api, site.url("/docs/"), "map")}
    equal(mapped - {site.url("/docs/")}, set(site.urls("/docs/a", "/docs/b", "/blog", "/docs/unlinked")))


def test_headers_and_cookies():
    api, other = serve(), Site({"/": html("Other")})
    site = Site({
        "/": html("Home", headers={"Set-Cookie": "visit=1"}),
        "/away": redirect(other.url()),
        "/login": redirect("/", **{"Set-Cookie": "login=1"}),
    })  # fmt: skip
    secrets = {"Authorization": "Bearer secret", "Cookie": "mine=secret", "X-Team": "secret"}
    api.client.scrape(site.url("/away"), headers=secrets)
    equal({name: site.requests("/away")[0].headers[name] for name in secrets}, secrets)
    api.client.scrape(site.url("/login"), headers=secrets)
    equal(site.log[-1].headers["X-Team"], "secret")
    api.client.scrape(site.url())
    for request in [*other.log, site.log[-1]]:
        contains(str(request.headers), but_not=["secret", "Cookie", "cookie", "unused"])

    job = api.client.start_batch_scrape(site.urls("/away"), headers=secrets).id
    equal(urls(api.finished(job)), other.urls("/"))
    equal(site.requests("/away")[1].headers["Authorization"], "Bearer secret")
    equal({request.headers[name] for request in other.log for name in ["Authorization", "Cookie"]}, {None})
    for path in ["/v1/jobs", f"/v1/jobs/{job}"]:
        contains(json.dumps(api.get(path)), job, but_not=["Bearer secret", "mine=secret"])


def test_scrape_errors():
    api, site = serve(), manual()
    site.routes["/slow"] = Gate(ARTICLE)
    site.routes["/to-private"] = redirect("/private")
    meta = api.client.scrape(site.url("/gone")).metadata
    equal(meta.status_code, 404)
    assert meta.error
    for path in ["/private", "/to-private"]:
        api.scrape(site.url(path)).refused(403, "robots.txt")
    equal(site.requests("/private"), [])
    api.scrape(site.url("/slow"), timeout=1000).refused(408)
    api.scrape(site.url("/blog")).ok()
    for url in ["", "http://", "ftp://site.test/"]:
        api.scrape(url).refused(400)
    for method, path in [("GET", "/v2/crawl/x"), ("DELETE", "/v2/crawl/x"), ("GET", "/v2/crawl/x/errors"), ("GET", "/v1/jobs/x")]:
        api.call(method, path).refused(404)


def test_crawl_errors_and_robots():
    api, site = serve(), manual()
    site.routes["/"] = html(links("/gone", "/private"))
    site.routes["/private"] = html("Private")
    job = api.client.start_crawl(site.url(), sitemap="skip").id
    each_once(urls(api.finished(job)), site.urls("/", "/gone"))
    errors = api.client.get_crawl_errors(job)
    equal(([error.url for error in errors.errors], errors.robots_blocked), (site.urls("/gone"), site.urls("/private")))
    contains(errors.errors[0].error, "404")
    equal(site.requests("/private"), [])
    job = api.client.crawl(site.url(), sitemap="skip", ignore_robots_txt=True, **POLL)
    each_once(urls(job), site.urls("/", "/gone", "/private"))
    equal((job.completed, job.total), (3, 3))


def test_cancel_and_active():
    api, (site, gate) = serve(), chain(6, held=3)
    job = api.client.start_crawl(site.url("/0"), crawl_entire_domain=True).id
    gate.wait()
    equal([(crawl.id, crawl.url) for crawl in api.client.get_active_crawls().crawls], [(job, site.url("/0"))])
    wait_for("the first pages", lambda: len(api.client.get_crawl_status(job).data) == 3)
    equal(api.client.get_crawl_status(job).status, "scraping")
    assert api.client.cancel_crawl(job)
    result = api.finished(job)
    equal((result.status, sorted(by_path(result))), ("cancelled", ["/0", "/1", "/2"]))
    job = api.client.start_batch_scrape(site.urls("/3")).id
    equal([crawl.id for crawl in api.client.get_active_crawls().crawls], [job])
    assert api.client.cancel_batch_scrape(job)
    equal(api.finished(job).status, "cancelled")
    equal(api.client.get_active_crawls().crawls, [])


def test_paging():
    api = serve()
    site = Site({f"/{n}": html(f"<p>Page {n}</p><!--{'x' * 700_000}-->") for n in range(48)})
    job = api.client.start_batch_scrape(site.urls(*site.routes), formats=["rawHtml"]).id
    api.finished(job)
    result = api.client.get_batch_scrape_status(job)
    each_once(urls(result), site.urls(*site.routes))
    for path, page in by_path(result).items():
        equal(page.raw_html, site.routes[path].body)
    replies = [api.get(f"/v2/batch/scrape/{job}")]
    while following := replies[-1].get("next"):
        assert following.startswith(api.url) and len(replies) < 30, following
        replies.append(api.get(following.removeprefix(api.url)))
    assert len(replies) >= 3, len(replies)
    each_once([page["metadata"]["url"] for reply in replies for page in reply["data"]], site.urls(*site.routes))


def test_unsupported_options():
    api, site = serve(), manual()
    url = site.url("/docs/a")
    for options, name in [
        ({"actions": [{"type": "scroll"}]}, "actions"),
        ({"mobile": True}, "mobile"),
        ({"formats": ["screenshot"]}, "screenshot"),
        ({"formats": [{"type": "json", "prompt": "Prices"}]}, "json"),
        ({"location": {"country": "DE"}}, "location"),
        ({"invented": 1}, "invented"),
    ]:
        api.scrape(url, **options).refused(400, name)
        api.call("POST", "/v2/crawl", {"url": url, "scrapeOptions": options}).refused(400, name)
        api.call("POST", "/v2/batch/scrape", {"urls": [url], **options}).refused(400, name)
    for name, value in [("webhook", url), ("prompt", "Prices")]:
        api.call("POST", "/v2/crawl", {"url": url, name: value}).refused(400, name)
    api.call("POST", "/v2/map", {"url": url, "invented": 1}).refused(400, "invented")
    equal(site.log, [])
    api.scrape(url, mobile=False, actions=[], maxAge=1000, blockAds=True).ok()


def test_shared_delay():
    api, site = serve(delay="500ms"), manual()
    start = time.monotonic()
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda url: api.scrape(url).ok(), site.urls(*DOCS[:4])))
    assert site.log[-1].time - start >= 1.5
    equal(len(site.requests("/robots.txt")), 1)
    start = time.monotonic()
    job = api.client.crawl(site.url("/docs/", "crawl.test"), delay=0, max_concurrency=8, sitemap="skip", **POLL)
    equal(len(urls(job)), 4)
    assert site.log[-1].time - start >= 1.5
    for options in [{"delay": 0}, {"per-host": 8}]:
        api.call("PUT", "/v1/jobs/fast", {"seeds": site.urls("/"), "options": options}).refused(403, *options)


def test_retry_after():
    api = serve()
    site = Site({"/": html("Home"), "/busy": Response("Busy", status=429, headers={"Retry-After": "600"})})
    equal(api.scrape(site.url("/busy")).ok()["data"]["metadata"]["statusCode"], 429)
    assert 300 < int(api.scrape(site.url()).refused(429).headers["Retry-After"]) <= 601
    equal(site.requests("/"), [])
    api.scrape(site.url("/", "other.test")).ok()

    site = Site({"/": html("Home"), "/robots.txt": Response("User-agent: *\nCrawl-delay: 50\n")})
    replies = [api.scrape(site.url("/", "slow.test"), timeout=5000) for _ in range(2)]
    assert 5 < int(replies[1].refused(429).headers["Retry-After"]) <= 51
    assert len(site.requests("/")) <= 1


def test_request_limit():
    api, gate = serve(), Gate(html("Held"))
    site = Site({"/": gate})
    connections = [api.open("POST", "/v2/scrape", {"url": site.url("/", f"host{n}.test")}) for n in range(96)]
    for connection in connections:
        cleanup.callback(connection.close)
    gate.wait(96)
    assert int(api.scrape(site.url()).refused(429).headers["Retry-After"]) > 0
    equal(api.call("GET", "/readyz").status, 200)
    gate.opened.set()
    equal({connection.getresponse().status for connection in connections}, {200})
    api.scrape(site.url()).ok()


def test_keep_alive_after_refusal():
    """A refusal keeps the connection usable. If the body does not arrive, it says that the connection closes."""
    api, gate = serve(), Gate(html("Held"))
    site = Site({"/": gate})
    for n in range(96):
        cleanup.callback(api.open("POST", "/v2/scrape", {"url": site.url("/", f"host{n}.test")}).close)
    gate.wait(96)
    body = json.dumps({"url": site.url()}).encode()
    with closing(api.open("POST", "/v2/scrape", b"", {"Content-Length": len(body)})) as connection:
        response = connection.getresponse()
        equal((response.status, response.headers["Connection"]), (429, "close"))
    with closing(api.open("POST", "/v2/scrape", body)) as connection:
        response = connection.getresponse()
        equal((response.status, response.headers["Connection"], json.load(response)["success"]), (429, None, False))
        connection.request("GET", "/readyz")
        equal(connection.getresponse().status, 200)


def test_bad_requests():
    api, site = serve(), manual()
    body = json.dumps({"url": site.url("/blog")}).encode()
    api.call("POST", "/v2/scrape", body.ljust((2 << 20) + 1)).refused(413)
    for broken in [b"{", b"[]", b"{}", b'{"url": 1}']:
        api.call("POST", "/v2/scrape", broken).refused(400)
    equal(site.log, [])
    api.call("POST", "/v2/scrape", body.ljust(2 << 20)).ok()


def test_cross_site():
    api, site = serve(), manual()
    body = {"url": site.url("/blog")}
    for content_type in ["text/plain", "application/x-www-form-urlencoded", "text/plain; application/json"]:
        api.call("POST", "/v2/scrape", body, {"Content-Type": content_type}).refused(415)
    for headers in [{"Origin": "http://page.test"}, {"Origin": "null"}, {"Host": "page.test"}]:
        api.call("POST", "/v2/scrape", body, headers).refused(403)
        api.call("GET", "/v1/jobs", None, headers).refused(403)
    preflight = api.call("OPTIONS", "/v2/scrape", None, {"Origin": "http://page.test", "Access-Control-Request-Method": "POST"})
    equal(preflight.headers["Access-Control-Allow-Origin"], None)
    equal(site.log, [])


def test_tokens():
    api, site = serve("--require-token"), manual()
    read, write = (output_of("cluster", "token", "create", "--role", role, "--data-dir", api.data) for role in ["read", "write"])
    url = site.url("/blog")

    def call(token, method, path, body=None):
        return api.call(method, path, body, {} if token is None else {"Authorization": f"Bearer {token}"})

    client = Firecrawl(api_url=api.url, api_key=write)
    contains(client.scrape(url).markdown, "Blog")
    gate = site.routes["/held"] = Gate(html("Held"))
    job = client.start_batch_scrape([site.url("/held")]).id
    reads = ["/v2/crawl/active", f"/v2/crawl/{job}", f"/v2/crawl/{job}/errors", "/v1/jobs", f"/v1/jobs/{job}/pages"]
    writes = [
        *[("POST", f"/v2/{route}", {"url": url}) for route in ["scrape", "map", "crawl"]],
        ("POST", "/v2/batch/scrape", {"urls": [url]}),
        ("DELETE", f"/v2/crawl/{job}"),
        ("PUT", "/v1/jobs/new", {"seeds": [url]}),
        ("PUT", f"/v1/jobs/{job}/state", {"state": "paused"}),
        ("DELETE", f"/v1/jobs/{job}"),
    ]
    for token in [None, "", "unused"]:
        for request in [*writes, *[("GET", path) for path in reads]]:
            call(token, *request).refused(401)
    for request in writes:
        call(read, *request).refused(403)
    gate.opened.set()
    wait_for("the end of the job", lambda: client.get_batch_scrape_status(job).status == "completed")
    call(read, "DELETE", f"/v2/crawl/{job}").refused(403)
    equal({call(read, "GET", path).status for path in reads}, {200})
    contains(str([str(request.headers) for request in site.log]), but_not=[write])
    output_of("cluster", "token", "revoke", write, "--data-dir", api.data)
    wait_for("the revocation", lambda: call(write, "GET", "/v1/jobs").status == 401)


def test_private_addresses():
    api, refused = serve(), Site({"/": html("Internal")}, "127.0.0.2")
    site = Site({"/": redirect(refused.url())})
    for url in [refused.url(), site.url()]:
        api.scrape(url).refused(424, "private")
    api.call("POST", "/v2/map", {"url": refused.url()}).refused(424, "private")
    job = api.client.start_batch_scrape([site.url()]).id
    equal(api.finished(job).data, [])
    contains(api.client.get_batch_scrape_errors(job).errors[0].error, "private")
    for number, options in enumerate([
        {"allow-net": ["127.0.0.2/32"]},
        {"proxy": refused.url()},
        {"sink": [f"clickhouse://{urlsplit(refused.url()).netloc}/web"]},
    ]):  # fmt: skip
        api.call("PUT", f"/v1/jobs/wide{number}", {"seeds": [refused.url()], "options": options}).refused(403)
    job = {"seeds": [refused.url("/", "inside.test")], "options": {"resolve": ["inside.test=127.0.0.2"]}}
    api.call("PUT", "/v1/jobs/resolved", job).ok()
    equal([line["data"]["outcome"] for line in api.stream("/v1/jobs/resolved/pages?follow=true")[0]], ["failed"])
    equal(refused.connections, 0)


def test_jobs():
    api, site = serve(), manual()
    job = {"seeds": site.urls("/docs/"), "options": {"content": "markdown", "rules-text": json.dumps(RULES), "max-depth": 1}}
    for _ in range(2):
        api.call("PUT", "/v1/jobs/docs", job).ok()
    api.call("PUT", "/v1/jobs/docs", {**job, "seeds": site.urls("/blog")}).refused(409)
    api.call("PUT", "/v1/jobs/typo", {**job, "options": {"max-page": 1}}).refused(400, "max-page")
    lines, last = api.stream("/v1/jobs/docs/pages?follow=true")
    equal(last["end"], {"complete": True, "more": False, "problems": []})
    each_once([line["data"]["url"] for line in lines], {request.url for request in site.log} - {site.url("/robots.txt")})
    equal((len(site.requests("/docs/a")), len(site.requests("/docs/deep/c"))), (1, 0))
    for index, line in enumerate([*lines, last]):
        equal(api.stream(f"/v1/jobs/docs/pages?cursor={quote(line['cursor'])}")[0], lines[index + 1 :])
    api.call("GET", "/v1/jobs/docs/pages?cursor=nonsense").refused(400, "cursor")
    equal([line["data"]["data"] for line in api.stream("/v1/jobs/docs/items")[0]], [{"price": 12.5}])
    equal(api.get(f"/v1/jobs/docs/why?url={quote(site.url('/docs/a'))}")["state"], "fetched")
    equal(api.get("/v1/jobs/docs")["name"], "docs")
    equal([job["name"] for job in api.get("/v1/jobs")["jobs"]], ["docs"])
    contains(output_of("job", "list", "--data-dir", api.data), "docs")
    api.call("DELETE", "/v1/jobs/docs").ok()
    api.call("GET", "/v1/jobs/docs/pages").refused(404)


def test_pause_and_follow():
    api, (site, gate) = serve(), chain(6, held=3)
    api.call("PUT", "/v1/jobs/chain", {"seeds": site.urls("/0")}).ok()
    with closing(api.open("GET", "/v1/jobs/chain/pages?follow=true")) as connection:
        stream = connection.getresponse()
        first = [json.loads(stream.readline()) for _ in range(3)]
    api.call("PUT", "/v1/jobs/chain/state", {"state": "paused"}).ok()
    equal(api.get("/v1/jobs/chain")["state"], "paused")
    equal(api.stream("/v1/jobs/chain/pages")[1]["end"], {"complete": False, "more": False, "problems": []})
    gate.opened.set()
    api.call("PUT", "/v1/jobs/chain/state", {"state": "running"}).ok()
    rest, last = api.stream(f"/v1/jobs/chain/pages?follow=true&cursor={quote(first[-1]['cursor'])}")
    assert last["end"]["complete"], last
    each_once([line["data"]["url"] for line in first + rest], site.urls(*site.routes))


def test_restart():
    api, (site, gate) = serve(), chain(20, held=10)
    job = api.client.start_crawl(site.url("/0"), crawl_entire_domain=True).id
    gate.wait()
    api.kill()
    gate.opened.set()
    api.start()
    result = api.finished(job)
    each_once(urls(result), site.urls(*site.routes))
    equal((result.completed, result.total), (20, 20))
    for path, page in by_path(result).items():
        contains(page.markdown, f"Page {path[1:]}.")


@pytest.mark.parametrize("copies", [1, 2])
def test_failover(copies):
    nodes, (site, gate) = three_nodes(), chain(8, held=4)
    hosts = ["site.test", *[f"host{n}.site.test" for n in range(23)]]
    site.routes["/0"] = html(f"<p>Home</p>{links(1, *[site.url('/0', host) for host in hosts])}")
    expected = [site.url(path, host) for host in hosts for path in site.routes]
    job = nodes[0].client.start_crawl(site.url("/0", hosts[0]), crawl_entire_domain=True, allow_subdomains=True, sitemap="skip").id
    gate.wait(len(hosts))
    wait_for("the first pages", lambda: len(nodes[1].client.get_crawl_status(job).data) == 4 * len(hosts))
    set_copies(nodes[0], job, copies)
    nodes.sort(key=lambda node: -sum(path.stat().st_size for path in node.data.glob("jobs/*/out/pages.jsonl")))
    killed = f"node {nodes[0].id}"
    before, last = nodes[0].stream(f"/v1/jobs/{job}/pages")
    nodes[0].kill()
    gate.opened.set()

    def status():
        return nodes[1].get(f"/v2/crawl/{job}")

    wait_for("the other nodes to finish", lambda: status()["completed"] == len(expected))
    if copies == 1:
        partial = status()
        assert len(partial["data"]) < len(expected), "the killed node held no records"
        equal(partial["status"], "scraping")
        contains(partial["warning"], killed)
        end = nodes[2].stream(f"/v1/jobs/{job}/pages")[1]["end"]
        assert end["problems"] and not end["complete"], end
        nodes[0].start()
    for node in nodes if copies == 1 else nodes[1:]:
        each_once(urls(node.finished(job)), expected)
    after, last = nodes[2].stream(f"/v1/jobs/{job}/pages?cursor={quote(last['cursor'])}")
    assert last["end"]["complete"], last
    each_once([line["data"]["url"] for line in before + after], expected)


def test_browser():
    api = serve(browser=True)
    script = "<script>document.getElementById('app').innerHTML = '<h1>Filled ' + 'by script</h1>'</script>"
    site = Site({"/": html(f'<div id="app"></div>{script}')})
    contains(api.client.scrape(site.url(), wait_for=1).markdown, "# Filled by script")
    contains(api.client.scrape(site.url()).markdown, "# Filled by script")
    contains(api.scrape(site.url(), render="never").ok()["data"].get("markdown", ""), but_not=["Filled"])
    contains(api.client.crawl(site.url(), **POLL).data[0].markdown, "# Filled by script")


def test_without_browser():
    api, site = serve(), manual()
    api.scrape(site.url("/blog"), waitFor=1).refused(400, "browser")
    api.call("POST", "/v2/crawl", {"url": site.url("/blog"), "scrapeOptions": {"waitFor": 1}}).refused(400, "browser")


SITE_TIMEOUT = 900


@cache
def reference():
    """The Markdown of each page of --site, according to `dolomedes crawl`."""
    out = temporary_directory()
    flags = ["--allow-net", "127.0.0.0/8", "--delay", "0", "--per-host", "4", "--scope", "prefix"]
    flags += ["--content", "markdown", "--main-content", "--out", out / "out", "--data-dir", out / "data"]
    output_of("crawl", settings.site, *flags, timeout=SITE_TIMEOUT)
    with open(out / "out/pages.jsonl") as lines:
        pages = {record["url"]: record.get("content") for record in map(json.loads, lines) if record["status"] == 200}
    assert len(pages) > 1, pages
    return pages


def test_site_clients():
    pages, api = reference(), serve("--per-host", "4")
    url = max(pages, key=lambda url: len(pages[url] or ""))
    equal(api.client.scrape(url).markdown, pages[url])
    equal(load(api, url, "scrape")[0].page_content, pages[url])
    mapped = [link.url for link in api.client.map(settings.site).links]
    assert len(pages.keys() & mapped) > 1, mapped
    each_once([page.page_content for page in load(api, settings.site, "map")], mapped)
    crawled = load(api, settings.site, "crawl", timeout=SITE_TIMEOUT)
    each_once([page.metadata["url"] for page in crawled], [url for url in pages if pages[url]])
    equal([page.metadata["url"] for page in crawled if page.page_content != pages[page.metadata["url"]]], [])


def test_site_failover():
    pages, nodes = reference(), three_nodes("--per-host", "4")
    job = nodes[0].client.start_crawl(settings.site).id

    def completed(node):
        return node.get(f"/v2/crawl/{job}")["completed"]

    wait_for("the first pages", lambda: completed(nodes[0]) >= len(pages) // 10, SITE_TIMEOUT)
    # The node that crawls the host has the most records.
    nodes.sort(key=lambda node: sum(path.stat().st_size for path in node.data.rglob("*.jsonl")))
    at_kill = completed(nodes[0])
    nodes[2].kill()
    assert at_kill < len(pages), "the crawl ended before the kill"
    wait_for("progress without the node", lambda: completed(nodes[0]) > at_kill)
    nodes[2].start()
    each_once(urls(nodes[0].client.wait_crawl(job, poll_interval=5, timeout=SITE_TIMEOUT)), pages)
    each_once(urls(nodes[2].finished(job)), pages)


def test_ca_file_and_max_body_apply_to_scrapes_and_jobs():
    site = Site({"/": html("<p>" + "word " * 2_000)})
    certificate = site.encrypt()
    url = f"https://a.test:{site.port}/"
    serve().scrape(url, skipTlsVerification=True).refused(424, "despite `skipTlsVerification`")

    server = serve("--ca-file", certificate, "--max-body", "4KiB")
    contains(server.scrape(url).ok()["data"]["warning"], "size limit")
    job = server.call("POST", "/v2/crawl", {"url": url}).ok()["id"]
    server.finished(job)
    equal([each["kind"] for each in server.get(f"/v2/crawl/{job}")["shortfalls"]], ["body_too_large"])
    equal(server.call("PUT", "/v1/jobs/wide", {"seeds": [url], "options": {"max-body": "1MiB"}}).status, 403)
