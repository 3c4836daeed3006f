"""Checks the options, rule keys and output of JavaScript rendering."""

import json
import os
import shutil
import struct
from collections.abc import Callable

from kit import CORS, Child, Node, Request, Response, Site, binary, dolomedes, equal, html, json_response, temporary_directory

from .harness import (
    ALWAYS, LOCAL, QUICK, SHORT_DEADLINE, TWO_BROWSERS, Crawl, Json, Output, app, crawl, javascript, json_lines,
    rule_file,
)  # fmt: skip
from warcio.archiveiterator import ArchiveIterator

TEXT = ["--content", "text"]
PROSE = "".join(f"<p>Paragraph {n} was written on the server, and needs no script to be read.</p>" for n in range(40))
ROWS = {"each": {"css": ".row"}, "fields": {"name": {"css": ":scope"}}}
PRODUCTS = [{"name": "Kettle", "price": 12}, {"name": "Größe L", "price": 30}]
IMAGE = Response('<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"/>', "image/svg+xml")


def shop() -> Site:
    script = """fetch('/api/products?page=1').then(reply => reply.json()).then(({items}) => {
      document.title = 'Products';
      items.forEach(item => show(`<b class="row">${item.name}</b>`));
    });
    fetch('/api/other');"""
    return Site(
        {
            "/": app("", '<script defer src="/shop.js"></script>'),
            "/shop.js": javascript(script),
            "/api/products": json_response({"items": PRODUCTS, "total": 2}),
            "/api/other": json_response({"items": [{"name": "Other"}], "total": 1}),
        }
    )


def names(data: list[Json]) -> list[str]:
    return [item["name"] for item in data]


def test_record() -> None:
    site = shop()
    site.routes["/api/other"] = Response(status=404)
    site.routes["/start"] = app(
        """history.replaceState(null, '', '/moved?a=1');
        show('<a href="/">Shop</a> <a href="/notes.txt">Notes</a> <a href="/missing">Missing</a>')"""
    )
    site.routes["/notes.txt"] = Response("plain text")
    result = crawl(site.url("/start"), "--render", "always", "--content", "markdown")
    start = result.record(site.url("/start")).shows(f"[Shop]({site.url()})").has(redirect_to=None)
    equal(start["render"]["url"], site.url("/moved?a=1"))
    equal(start["links"]["found"], 3)
    page = result.record(site.url()).shows("**Kettle**", "**Größe L**")
    page.has(title="Products", status=200, outcome="fetched", attempt=1, depth=1)
    equal(sorted(page["render"]), ["failed", "ms", "requests"])
    equal(page["render"]["requests"], 3)
    assert page["render"]["ms"] > 0, page.describe()
    result.record(site.url("/notes.txt")).is_not_rendered()
    result.record(site.url("/missing")).has(status=404)
    equal((len(site.requests("/start")), len(site.requests("/"))), (1, 1))


def test_legacy_encoding() -> None:
    page = "<meta charset=windows-1252><p>Crème</p><script>document.write('Größe ' + '\\u6771')</script>"
    site = Site({"/": Response(page.encode("cp1252"), "text/html")})
    crawl(site.url(), *ALWAYS).record(site.url()).shows("Crème", "Größe 東")


def test_readiness() -> None:
    site = Site(
        {
            "/timer": app("setTimeout(() => show('late content'), 2000)"),
            "/far-timer": app("show('early content'); setTimeout(() => show('late content'), 600000)"),
            "/chain": app("get('/first').then(get).then(get).then(show)"),
            "/first": Response("/second"),
            "/second": Response("/third"),
            "/third": Response("end of the chain"),
        }
    )
    result = crawl(*map(site.url, ["/timer", "/far-timer", "/chain"]), *ALWAYS, *TWO_BROWSERS)
    result.record(site.url("/timer")).shows("late content").has(notes=[])
    result.record(site.url("/far-timer")).shows("early content").lacks("late content").has(notes=[])
    result.record(site.url("/chain")).shows("end of the chain").has(notes=[])


def test_url_patterns() -> None:
    site = Site(default=app("show('from the script')"))
    urls = [site.url("/app/page"), site.url("/static/page")]
    for options in [["--render-url", "/app/"], ["--render", "always", "--no-render-url", "/static/"]]:
        result = crawl(*urls, *TEXT, *options)
        result.record(urls[0]).shows("from the script")
        result.record(urls[1]).is_not_rendered().lacks("from the script")


def test_render_key_of_rules() -> None:
    site = Site(default=app("show('<b class=row>Kettle</b>')"))
    urls = [site.url("/matched"), site.url("/other")]
    rule = {"name": "rows", "match": {"url": "/matched"}, **ROWS}
    result = crawl(*urls, "--rules", rule_file({**rule, "render": "always"}))
    equal(names(result.data("rows")), ["Kettle"])
    result.record(urls[1]).is_not_rendered()
    result = crawl(*urls, *ALWAYS, "--rules", rule_file({**rule, "render": "never"}))
    result.record(urls[0]).is_not_rendered()
    result.record(urls[1]).shows("Kettle")


def test_hash_routes() -> None:
    script = """
    const links = ['#/', '#/guide', '#!legacy', '#section'].map(href => `<a href="${href}">Link</a>`).join(' ');
    const route = location.hash.slice(1) || '/';
    document.title = route;
    show(`Route ${route}. ${links}`);
    """
    site = Site({"/": app(script)})
    result = crawl(site.url("/#/"), site.url("/#/unlinked"), *ALWAYS, *TWO_BROWSERS)
    routes = {"/": "/", "/#/guide": "/guide", "/#!legacy": "!legacy", "/#/unlinked": "/unlinked"}
    equal(result.urls(), sorted(map(site.url, routes)))
    for path, route in routes.items():
        result.record(site.url(path)).shows(f"Route {route}.").has(title=route)
    equal(crawl(site.url("/#/guide")).urls(), [site.url()])


def test_script_navigation() -> None:
    site = Site(
        {
            "/": app("show('the source'); setTimeout(() => location.replace('/target'), 100)", title="Source"),
            "/target": app("show('the target')", title="Target"),
        }
    )
    result = crawl(site.url(), *ALWAYS)
    result.record(site.url()).shows("the source").has(title="Source", redirect_to=site.url("/target"))
    result.record(site.url("/target")).shows("the target").has(title="Target", redirect_to=None)
    equal(len(site.requests("/target")), 1)


def test_reload_with_cookie() -> None:
    def page(request: Request) -> Response:
        if "consent=yes" in request.headers.get("Cookie", ""):
            return app("show('the content')", title="Content")
        return app("document.cookie = 'consent=yes'; location.reload()")

    site = Site({"/": page})
    crawl(site.url(), *ALWAYS).record(site.url()).shows("the content").has(title="Content", redirect_to=None, attempt=1)


def test_failed_data_request() -> None:
    def failing(*failures: Response | None) -> Callable[[Request], Response | None]:
        remaining = iter(failures)
        return lambda _: next(remaining, Response("the content"))

    site = Site()
    data = {
        "503": failing(Response(status=503)),
        "429": failing(Response(status=429)),
        "script": lambda _: (
            javascript("show('the content')") if site.requests("/api/script")[1:] else Response(status=500)
        ),
        "closed": lambda _: Response("the content") if site.requests("/closed")[1:] else None,
        "broken": Response(status=500),
    }
    for name, route in data.items():
        site.routes[f"/{name}"] = app(f"show('the frame'); get('/api/{name}').then(show)")
        site.routes[f"/api/{name}"] = route
    site.routes["/script"] = app("", '<script defer src="/api/script"></script>')
    site.routes["/foreign"] = app(f"get('{site.url('/api/foreign', 'b.test')}')", PROSE)
    site.routes["/api/foreign"] = Response(status=500, headers=CORS)
    result = crawl(*(site.url(f"/{name}") for name in [*data, "foreign"]), *ALWAYS, *TWO_BROWSERS)
    for name in ["503", "429", "script", "closed"]:
        result.record(site.url(f"/{name}")).shows("the content").has(attempt=2, error=None)
    result.record(site.url("/broken")).shows("the frame").has(attempt=3, error="resource_failed").has_note("/api/broken")
    result.record(site.url("/foreign")).shows("Paragraph 39").has(attempt=1)


def test_request_headers_and_cookies() -> None:
    site = Site(
        {
            "/first.txt": Response("", status=302, headers={"Set-Cookie": "earlier=1; Path=/", "Location": "/page"}),
            "/page": app(
                """get('/api', {method: 'POST', body: '{"name": "Größe"}', headers: {'X-Page': 'yes'}}).then(show);
                show(`agent ${navigator.userAgent}`);
                hold(message(new Worker('/worker.js')))""",
                '<a href="/last.txt">Last</a>',
                headers={"Set-Cookie": "page=1; Path=/; HttpOnly"},
            ),
            "/api": Response("the reply", headers={"Set-Cookie": "api=1; Path=/"}),
            "/worker.js": javascript("postMessage('')"),
            "/last.txt": Response(),
        }
    )
    agent = "TestCrawler/1.0"
    result = crawl(site.url("/first.txt"), *ALWAYS, "--user-agent", agent)
    result.record(site.url("/page")).shows("the reply", f"agent {agent}")
    equal({value for request in site.log for value in request.headers.get_all("User-Agent", [None])}, {agent})
    [api] = site.requests("/api")
    equal((api.method, api.body.decode(), api.headers["X-Page"]), ("POST", '{"name": "Größe"}', "yes"))
    equal(sorted(api.headers.get("Cookie", "").split("; ")), ["earlier=1", "page=1"])
    [last] = site.requests("/last.txt")
    equal(sorted(last.headers.get("Cookie", "").split("; ")), ["api=1", "earlier=1", "page=1"])


def test_shared_cache() -> None:
    body = """<link rel="stylesheet" href="/style.css">
    <script defer src="/shared.js"></script><script defer src="/no-store.js"></script>"""
    paths = ["/a", "/b", "/c"]
    site = Site(
        {
            **dict.fromkeys(paths, app("get('/data')", body)),
            "/style.css": Response("p { color: red }", "text/css"),
            "/shared.js": javascript("show('shared script')"),
            "/no-store.js": javascript("show('other script')", {"Cache-Control": "no-store"}),
            "/data": Response(),
        }
    )
    result = crawl(*map(site.url, paths), *ALWAYS, *TWO_BROWSERS)
    for path in paths:
        result.record(site.url(path)).shows("shared script", "other script")
    expected = {"/style.css": 1, "/shared.js": 1, "/no-store.js": 3, "/data": 3}
    equal({path: len(site.requests(path)) for path in expected}, expected)


def test_request_limit() -> None:
    script = "Promise.allSettled(Array.from({length: 520}, (_, n) => get(`/data?n=${n}`))).then(() => show('settled'))"
    site = Site({"/": app(script), "/data": Response("data")})
    crawl(site.url(), *ALWAYS, "--render-timeout", "80s").record(site.url()).shows("settled").has(attempt=1)
    count = len(site.requests("/data"))
    assert 490 < count <= 500, f"{count} requests"


def test_images_fonts_and_media() -> None:
    body = """<style>@font-face { font-family: f; src: url(/font.woff2) } p { font-family: f }</style>
    <img src="/image.svg"><audio src="/sound.mp3" preload="auto"></audio>"""
    site = Site({"/": app("show('the content')", body), "/image.svg": IMAGE})
    paths = ["/image.svg", "/font.woff2", "/sound.mp3"]
    crawl(site.url(), *ALWAYS).record(site.url()).shows("the content").has(notes=[])
    equal([path for path in paths if site.requests(path)], [])
    crawl(site.url(), *ALWAYS, "--render-images")
    equal([path for path in paths[:2] if site.requests(path)], paths[:2])


def test_screenshot() -> None:
    site = Site({"/": app("show('the content')", '<img src="/image.svg">'), "/image.svg": IMAGE})
    result = crawl(site.url(), "--screenshot", *TEXT)
    path = result.out / result.record(site.url()).shows("the content")["render"]["screenshot"]
    assert path.resolve().is_relative_to(result.out.resolve()), path
    png = path.read_bytes()
    equal((png[:8], png[-8:-4]), (b"\x89PNG\r\n\x1a\n", b"IEND"))
    size = struct.unpack(">II", png[16:24])
    assert min(size) >= 300, size
    equal(len(site.requests("/image.svg")), 1)


def crawl_with_steps(site: Site, steps: dict[str, Json], *options: str) -> Crawl:
    """Crawls the page /NAME with a rule NAME for each step."""
    rules = [{"name": name, "match": {"url": f"/{name}$"}, "steps": [step], **ROWS} for name, step in steps.items()]
    return crawl(
        *(site.url(f"/{name}") for name in steps), "--rules", rule_file(*rules), *TEXT, *TWO_BROWSERS, *options
    )


def growing_list(batches: int, script: str, body: str = "") -> Response:
    """A page whose function `more` fetches a tall row, and resolves to whether further rows exist."""
    more = f"""let count = 0;
    const more = () => get(`/row?${{count}}`).then(name => {{
      show(`<b class=row style="display: block; height: 3000px">${{name}}</b>`);
      return ++count < {batches};
    }});"""
    return app(more + script, body)


def row(request: Request) -> Response:
    return Response(f"Row {request.query}")


def rows(count: int) -> list[str]:
    return [f"Row {n}" for n in range(count)]


def test_wait_step() -> None:
    # The worker's timer is hidden from the page, which therefore looks ready before the row exists.
    site = Site(
        {
            "/late": app("message(new Worker('/worker.js')).then(() => show('<b class=row>Late</b>'))"),
            "/worker.js": javascript("setTimeout(() => postMessage(''), 2000)"),
        }
    )
    result = crawl_with_steps(site, {"late": {"wait": ".row"}})
    equal(names(result.data("late")), ["Late"])
    result.record(site.url("/late")).has(notes=[])


def test_wait_step_without_match() -> None:
    site = Site({"/never": app("show('<b class=row>Early</b>')")})
    result = crawl_with_steps(site, {"never": {"wait": "#absent"}}, *SHORT_DEADLINE)
    result.record(site.url("/never")).has_note("#absent").has(attempt=1, error=None)
    equal(names(result.data("never")), ["Early"])


def test_scroll_step() -> None:
    script = """let idle = false;
    const load = () => { idle = false; more().then(left => idle = left) };
    addEventListener('scroll', () => idle && scrollY + innerHeight > document.body.scrollHeight - 200 && load());
    load();"""
    site = Site({"/finite": growing_list(4, script), "/endless": growing_list(1000, script), "/row": row})
    result = crawl_with_steps(site, {"finite": {"scroll": "end", "max": 20}, "endless": {"scroll": "end", "max": 2}})
    equal(names(result.data("finite")), rows(4))
    result.record(site.url("/finite")).has(notes=[])
    equal(names(result.data("endless")), rows(3))
    result.record(site.url("/endless")).has_note("max").has_no_note("recycles")


def test_click_step() -> None:
    def page(batches: int, at_end: str) -> Response:
        script = f"""const button = document.querySelector('#more');
        button.onclick = () => more().then(left => left || {at_end})"""
        return growing_list(batches, script, '<button id="more">More</button>')

    site = Site(
        {
            "/removed": page(3, "button.remove()"),
            "/hidden": page(2, "(button.style.display = 'none')"),
            "/endless": page(1000, "0"),
            "/row": row,
        }
    )
    limits = {"removed": 20, "hidden": 20, "endless": 2}
    result = crawl_with_steps(site, {name: {"click": "#more", "max": limit} for name, limit in limits.items()})
    equal(
        {name: names(result.data(name)) for name in limits}, {"removed": rows(3), "hidden": rows(2), "endless": rows(2)}
    )
    result.record(site.url("/removed")).has(notes=[])
    result.record(site.url("/hidden")).has(notes=[])
    result.record(site.url("/endless")).has_note("max")


REPLY_RULES = [
    {
        "name": "products",
        "each": {"reply": "/api/products", "json": "$.items[*]"},
        "fields": {"name": {"json": "$.name"}, "price": {"json": "$.price"}},
    },
    {"name": "page", "fields": {"title": {"css": "title"}, "total": {"reply": "/api/products", "json": "$.total"}}},
]


def test_reply_selector() -> None:
    site = shop()
    result = crawl(site.url(), "--rules", rule_file(*REPLY_RULES))
    result.record(site.url()).shows()
    equal(result.data("products"), PRODUCTS)
    equal(result.data("page"), [{"title": "Products", "total": 2}])


def test_auto() -> None:
    fill = f"show({json.dumps(PROSE)})"
    pages = {
        "shell": app(fill),
        "links": app("show('<a href=/found.txt>Found</a>')"),
        "field": app("show('<b class=price>12</b>')", PROSE),
        "server": app("window.hydrated = true", PROSE),
        "useless": app("window.counted = true", "Short"),
        "static": html("Short"),
    }
    site = Site({f"/{name}": page for name, page in pages.items()})
    urls = {name: site.url(f"/{name}", f"{name}.test") for name in pages}
    rule = {"name": "price", "match": {"url": "/field$"}, "fields": {"price": {"css": ".price", "required": True}}}
    result = crawl(*urls.values(), "--render", "auto", *TEXT, "--rules", rule_file(rule), *TWO_BROWSERS)
    result.record(urls["shell"]).shows("Paragraph 39")
    result.record(urls["links"]).shows()
    result.record(site.url("/found.txt", "links.test"))
    result.record(urls["field"]).shows()
    equal(result.data("price"), [{"price": "12"}])
    for name in ["server", "useless", "static"]:
        result.record(urls[name]).is_not_rendered().has(error=None)


def test_auto_samples_few_pages() -> None:
    paths = [f"/article/{n}" for n in range(30)]
    site = Site({path: app("get('/ran')", f"<h1>{path}</h1>{PROSE}") for path in paths})
    site.routes["/ran"] = Response()
    site.routes[paths[-1]] = html(f'{PROSE}<a href="/shell">Application</a>')
    site.routes["/shell"] = app(f"show({json.dumps(PROSE)})")
    result = crawl(*map(site.url, paths), "--render", "auto", *TEXT)
    for path in paths:
        result.record(site.url(path)).is_not_rendered()
    samples = len(site.requests("/ran"))
    assert 1 <= samples <= 10, f"{samples} of {len(paths)} pages were rendered"
    result.record(site.url("/shell")).shows("Paragraph 39")


def test_suggestion() -> None:
    shells = shop()
    result = crawl(shells.url())
    assert "--render auto" in result.stderr, result.stderr
    result.record(shells.url()).is_not_rendered().has(title="Shell")
    equal(shells.requests("/shop.js"), [])
    stderr = crawl(Site({"/": app("window.hydrated = true", PROSE)}).url()).stderr
    assert "--render" not in stderr, stderr


def test_refresh() -> None:
    def shell(request: Request) -> Response:
        headers = {"ETag": '"shell"'}
        if request.headers["If-None-Match"] == headers["ETag"]:
            return Response(status=304, headers=headers)
        return app("get('/data').then(show)", headers=headers)

    site = Site({"/": shell, "/data": Response("first version")})
    result = crawl(site.url(), *ALWAYS)
    result.run("--refresh").records()[-1].has(change="unchanged")
    site.routes["/data"] = Response("second version")
    result.run("--refresh").records()[-1].has(change="changed").shows("second version")
    equal((len(result.records()), len(site.requests("/data"))), (3, 3))


def test_warc_and_extract() -> None:
    site = shop()
    # The same shell and the same replies, but another DOM.
    site.routes["/"] = site.routes["/copy"] = app(
        "show(`<b class=row>${location.pathname}</b>`)", '<script defer src="/shop.js"></script>'
    )
    rules = rule_file({"name": "rows", **ROWS}, *REPLY_RULES)
    result = crawl(site.url(), site.url("/copy"), "--render", "always", "--warc", "--rules", rules)
    equal(names(result.data("rows")), ["/", "Kettle", "Größe L", "/copy", "Kettle", "Größe L"])
    files = sorted(result.out.glob("warc/*.warc.gz"))
    bodies = {}
    for path in files:
        with path.open("rb") as file:
            for entry in ArchiveIterator(file, check_digests="raise"):
                body = entry.content_stream().read()
                if entry.rec_type == "response":
                    bodies[entry.rec_headers["WARC-Target-URI"]] = body.decode()
    for target in ["/", "/shop.js", "/api/products?page=1", "/api/other"]:
        equal(bodies.get(site.url(target)), site.routes[target.partition("?")[0]].body)

    def comparable(items: list[Json]) -> list[tuple]:
        return sorted(
            (item["id"], item["url"], item["rule"], json.dumps(item["data"]), item["errors"]) for item in items
        )

    site.log.clear()
    extracted = json_lines(dolomedes("extract", "--rules", rules, *files).finish().stdout)
    equal(comparable(extracted), comparable(result.items()))
    equal(site.log, [])


def test_fetch_command() -> None:
    site = shop()
    body = dolomedes("fetch", site.url(), *LOCAL, "--render", "always", "--body").finish().stdout
    assert '<b class="row">Größe L</b>' in body, body
    equal(dolomedes("fetch", site.url(), *LOCAL, "--body").finish().stdout, site.routes["/"].body)


def test_rules_try() -> None:
    site = shop()

    def extracted(rule: Json, *options: str) -> list[str]:
        child = dolomedes("rules", "try", rule_file(rule), site.url(), *LOCAL, *options).finish()
        return names([item["data"] for item in json_lines(child.stdout)])

    rule = {"name": "rows", **ROWS}
    equal(extracted(rule), [])
    equal(extracted(rule, "--render", "always"), names(PRODUCTS))
    equal(extracted({**rule, "render": "always"}), names(PRODUCTS))
    equal(extracted(REPLY_RULES[0]), names(PRODUCTS))


def test_missing_browser() -> None:
    site = shop()
    missing = ["--browser", temporary_directory() / "missing"]
    without_path = ["env", f"PATH={temporary_directory()}", binary()]
    for child in [
        Crawl(site.url(), *ALWAYS, *missing).start(),
        Crawl(site.url(), "--rules", rule_file(*REPLY_RULES), *missing).start(),
        dolomedes("fetch", site.url(), *LOCAL, "--render", "always", *missing),
        Child(*without_path, "crawl", *Crawl(site.url(), "--render", "auto").arguments),
    ]:
        assert "chromium-headless-shell" in child.finish(2).stderr, child.stderr
    Child(*without_path, "crawl", *Crawl(site.url()).arguments).finish()


def test_a_crawl_says_why_it_uses_another_browser() -> None:
    path = temporary_directory()
    real = f'PATH=/usr/bin:/bin exec {shutil.which("chromium-headless-shell")} "$@"'
    for name, script in [("chromium-headless-shell", "echo 'out of order' >&2; exit 1"), ("chromium", real)]:
        (path / name).write_text(f"#!/bin/sh\n{script}\n")
        (path / name).chmod(0o755)
    site = Site({"/": app("show('From a script')")})
    result = Crawl(site.url(), *ALWAYS)
    stderr = Child("env", f"PATH={path}", binary(), "crawl", *result.arguments).finish().stderr
    result.record(site.url()).shows("From a script")
    equal(stderr.count("out of order"), 1)
    equal("the browser has no sandbox" in stderr, os.geteuid() == 0)


def test_cluster() -> None:
    without_browser = Node("--browser", "none")
    others = [Node("--join", without_browser.address, "--browsers", "1") for _ in range(2)]
    to = without_browser.target()
    site = Site({"/": app("show(`Home of ${location.hostname}.`)")})
    hosts = [f"host{n}.test" for n in range(9)]
    seeds = [site.url("/", host) for host in hosts]
    dolomedes("job", "submit", *to, "--name", "app", "--seed", *seeds, *LOCAL, *QUICK, *ALWAYS).finish()
    waiting = dolomedes("job", "wait", "app", *to)

    def has_ended() -> bool:
        for node in [without_browser, *others]:
            node.descendants()
        return not waiting.is_running()

    without_browser.wait_for("the end of the job", has_ended)
    waiting.finish()
    result = Output()
    dolomedes("job", "export", "app", *to, "--out", result.out).finish()
    equal(result.urls(), sorted(seeds))
    for host, seed in zip(hosts, seeds):
        result.record(seed).shows(f"Home of {host}.").has(attempt=1)
    equal(len(site.requests("/")), len(seeds))
    equal(without_browser.seen, set())
    assert any(node.seen for node in others), "no node started a browser"
