"""Situations from the bug reports of other crawlers, in which rendering hung, leaked or lost pages."""

import signal
from collections.abc import Callable

from kit import CORS, Child, Gate, Process, Response, Site, equal, html, redirect

from .harness import ALWAYS, REFUSED_ADDRESS, SHORT_DEADLINE, TWO_BROWSERS, Crawl, app, crawl, javascript, rule_file

ONE_BROWSER = ["--browsers", "1"]
NEXT_LINK = '<a href="/next">Next</a>'
NEXT_PAGE = app("show('next page')")


def expect_next_page(result: Crawl, site: Site) -> None:
    result.record(site.url("/next")).shows("next page").has(attempt=1, error=None)


def test_cross_site_iframe_with_worker() -> None:
    site = Site()
    site.routes = {
        "/": app("hold(message(window).then(show))", f'<iframe src="{site.url("/frame", "b.test")}"></iframe>'),
        "/frame": app("message(new Worker('/worker.js')).then(text => parent.postMessage(text, '*'))"),
        "/worker.js": javascript("fetch('/data').then(reply => reply.text()).then(text => postMessage(text))"),
        "/data": Response("from the worker"),
    }
    url = site.url("/", "a.test")
    crawl(url, *ALWAYS).record(url).shows("from the worker").has(attempt=1).has_no_note("--render-timeout")


def test_event_source() -> None:
    site = Site(
        {
            "/": app("new EventSource('/events'); get('/data').then(show)"),
            "/events": Response("data: tick\n\n", "text/event-stream", endless=True),
            "/data": Response("the content"),
        }
    )
    crawl(site.url(), *ALWAYS).record(site.url()).shows("the content").has(attempt=1).has_no_note("--render-timeout")


def test_endless_polling() -> None:
    site = Site(
        {
            "/": app("show('the content'); let n = 0; setInterval(() => get(`/poll?n=${n++}`), 100)"),
            "/long": app("show('the content'); get('/never')"),
            "/poll": Response("nothing new"),
            "/never": Response(endless=True),
        }
    )
    result = crawl(site.url(), site.url("/long"), *ALWAYS, *SHORT_DEADLINE, *TWO_BROWSERS)
    result.record(site.url()).shows("the content").has(attempt=1, error=None)
    result.record(site.url("/long")).shows("the content").has(attempt=1, error=None).has_note("--render-timeout")


def test_response_that_reaches_the_script_late() -> None:
    # As on a busy machine. Such short timers are not waited for.
    script = """fetch('/data').then(response => response.body.getReader().read()).then(({value}) => {
      let at = 0;
      const pull = stream => new Promise(resolve => setTimeout(resolve, 90))
        .then(() => at < value.length ? stream.enqueue(value.slice(at, ++at)) : stream.close());
      return new Response(new ReadableStream({pull})).text();
    }).then(show)"""
    site = Site({"/": app(script), "/data": Response("the content comes late")})
    crawl(site.url(), *ALWAYS).record(site.url()).shows("the content comes late").has(notes=[])


def test_polling_without_a_pause_is_not_waited_for() -> None:
    script = """show('the content');
    const fetchAgain = () => get('/poll').then(fetchAgain);
    const request = new XMLHttpRequest();
    request.onload = () => { request.open('GET', '/poll?xhr'); request.send() };"""
    site = Site(
        {
            "/fetch": app(script + "fetchAgain()"),
            "/xhr": app(script + "request.onload()"),
            "/poll": Response("nothing new"),
        }
    )
    result = crawl(site.url("/fetch"), site.url("/xhr"), *ALWAYS)
    for path in ["/fetch", "/xhr"]:
        result.record(site.url(path)).shows("the content").has_no_note("content may be missing")


def test_navigation_while_the_dom_is_read() -> None:
    # Animation frames are not timers, so these pages look ready at about the time that they navigate.
    delays = [450, 520, 590, 660, 730]
    site = Site({"/target": html("the target", "Target")})
    for delay in delays:
        site.routes[f"/{delay}"] = app(
            f"""show('source {delay}');
            const start = performance.now();
            const tick = () => performance.now() - start < {delay} ? requestAnimationFrame(tick) : location = '/target';
            tick();""",
            title=f"Source {delay}",
        )
    result = crawl(*(site.url(f"/{delay}") for delay in delays), *ALWAYS, *TWO_BROWSERS)
    targets = set()
    for delay in delays:
        record = result.record(site.url(f"/{delay}"))
        record.shows(f"source {delay}").lacks("the target").has(title=f"Source {delay}", attempt=1, error=None)
        targets.add(record["redirect_to"])
    targets.discard(None)
    assert targets <= {site.url("/target")}, targets
    equal(result.urls().count(site.url("/target")), len(targets))
    equal(len(site.requests("/target")), len(targets))


def test_endless_script() -> None:
    site = Site({"/": app("show('before the loop'); for (;;);", NEXT_LINK), "/next": NEXT_PAGE})
    result = crawl(site.url(), *ALWAYS, *SHORT_DEADLINE, *ONE_BROWSER)
    result.record(site.url()).shows("before the loop").has_note("--render-timeout").has(attempt=1)
    expect_next_page(result, site)


def test_alert_in_a_loop() -> None:
    site = Site(
        {
            "/": app("show('before the loop'); for (;;) alert('again');", NEXT_LINK),
            "/next": app("alert('a'); confirm('b'); prompt('c'); onbeforeunload = () => 'd'; show('next page')"),
        }
    )
    result = crawl(site.url(), *ALWAYS, *SHORT_DEADLINE, *ONE_BROWSER)
    result.record(site.url()).shows("before the loop").has(attempt=1)
    expect_next_page(result, site)


def signal_all(crawler: Child, wanted: Callable[[Process], bool], number: int) -> list[Process]:
    processes = list(filter(wanted, crawler.descendants()))
    assert processes, f"no process to signal among {crawler.descendants()}"
    for process in processes:
        process.signal(number)
    return processes


def survives_signal(wanted: Callable[[Process], bool], number: int, *options: str) -> None:
    gate = Gate(Response("the content"))
    site = Site({"/": app("get('/data').then(show)", NEXT_LINK), "/data": gate, "/next": NEXT_PAGE})
    result = Crawl(site.url(), *ALWAYS, *ONE_BROWSER, *options)
    crawler = result.start()
    crawler.wait_for("the page's request", lambda: gate.arrivals)
    signal_all(crawler, wanted, number)
    gate.opened.set()
    crawler.finish()
    result.record(site.url()).shows("the content").has(attempt=2, error=None)
    expect_next_page(result, site)
    crawler.expect_no_survivors()


def test_renderer_killed() -> None:
    survives_signal(Process.is_renderer, signal.SIGKILL)


def test_browser_killed() -> None:
    survives_signal(Process.is_browser, signal.SIGKILL)


def test_browser_frozen() -> None:
    survives_signal(Process.is_browser, signal.SIGSTOP, *SHORT_DEADLINE)


def test_browser_killed_at_every_attempt() -> None:
    gates = [Gate(Response()), Gate(Response())]
    waiting = iter(gates)
    site = Site({"/": app("get('/data')"), "/data": lambda request: next(waiting)(request)})
    result = Crawl(site.url(), *ALWAYS, *ONE_BROWSER, "--max-attempts", "2")
    crawler = result.start()
    for gate in gates:
        crawler.wait_for("the page's request", lambda gate=gate: gate.arrivals)
        signal_all(crawler, Process.is_browser, signal.SIGKILL)
        gate.opened.set()
    crawler.finish(1)
    result.record(site.url()).has(outcome="failed", error="browser_failed", attempt=2)
    crawler.expect_no_survivors()


def crawl_with_large_body(size: int, max_body: str) -> tuple[Crawl, Site]:
    script = "attempt('large', fetch('/large').then(reply => reply.arrayBuffer())); get('/small').then(show)"
    site = Site(
        {"/": app(script, NEXT_LINK), "/large": Response(b"x" * size), "/small": Response("small"), "/next": NEXT_PAGE}
    )
    return crawl(site.url(), *ALWAYS, *ONE_BROWSER, "--max-body", max_body), site


def test_huge_sub_resource() -> None:
    result, site = crawl_with_large_body(4 << 20, "1MiB")
    result.record(site.url()).shows("small", "large failed").has_note("--max-body").has(attempt=1, truncated=False)
    equal(result.record(site.url())["render"]["failed"], 1)
    expect_next_page(result, site)


def test_sub_resource_too_large_for_the_pipe() -> None:
    # Chromium stops reading its pipe after a message of 100 MiB, which this body exceeds in Base64.
    result, site = crawl_with_large_body(80 << 20, "128MiB")
    result.record(site.url()).shows("small", "large").has(attempt=1, error=None)
    expect_next_page(result, site)


def test_aborted_navigation() -> None:
    pages = {
        "/to-empty": app("show('kept'); location = '/empty'"),
        "/to-file": app("show('kept'); location = '/file'"),
        "/click": app("show('kept'); document.querySelector('a').click()", '<a href="/file" download>File</a>'),
        "/frames": app("show('kept')", '<iframe src="/empty"></iframe><iframe src="/file"></iframe>'),
        "/stop": app("show('kept'); stop()", NEXT_LINK),
    }
    attachment = {"Content-Disposition": "attachment; filename=file"}
    site = Site(
        {
            **pages,
            "/empty": Response("", "text/html", 204),
            "/file": Response(b"\0\1\2", "application/octet-stream", headers=attachment),
            "/attachment": app("show('attached')", headers=attachment),
            "/next": NEXT_PAGE,
        }
    )
    result = crawl(*map(site.url, [*pages, "/attachment"]), *ALWAYS, *ONE_BROWSER)
    for path in pages:
        result.record(site.url(path)).shows("kept").has(attempt=1, error=None).has_no_note("--render-timeout")
    result.record(site.url("/empty")).has(status=204, attempt=1)
    result.record(site.url("/file")).has(status=200, attempt=1).is_not_rendered()
    result.record(site.url("/attachment")).has(status=200, attempt=1, error=None).has_no_note("--render-timeout")
    expect_next_page(result, site)


def resumes_after_kill(pages: int, before_kill: Callable[[Child, Gate], None]) -> None:
    """Kills the crawler at the middle page, which loops if the gate answers `loop`."""
    gate = Gate(Response("loop"))
    paths = [f"/page/{n}" for n in range(pages)]
    site = Site({path: app(f"show('content of {path}.')") for path in paths})
    middle = paths[pages // 2]
    site.routes[middle] = app(f"get('/gate').then(text => {{ while (text == 'loop'); show('content of {middle}.') }})")
    site.routes["/gate"] = gate
    result = Crawl(*map(site.url, paths), *ALWAYS, *TWO_BROWSERS)
    crawler = result.start()
    crawler.wait_for("the middle page", lambda: gate.arrivals)
    before_kill(crawler, gate)
    browsers = list(filter(Process.is_browser, crawler.descendants()))
    crawler.process.kill()
    crawler.finish(-signal.SIGKILL)
    assert browsers, "no browser was running"
    crawler.expect_no_survivors()
    site.routes["/gate"] = Response("pass")
    result.run()
    equal(result.urls(), sorted(map(site.url, paths)))
    for path in paths:
        result.record(site.url(path)).shows(f"content of {path}.")


def test_crawler_killed() -> None:
    resumes_after_kill(20, lambda *_: None)


def test_crawler_killed_with_frozen_browser() -> None:
    def freeze(crawler: Child, _: Gate) -> None:
        browsers = signal_all(crawler, Process.is_browser, signal.SIGSTOP)
        crawler.wait_for("the browsers to stop", lambda: any(map(Process.is_stopped, browsers)))

    resumes_after_kill(2, freeze)


def test_crawler_killed_with_endless_script() -> None:
    def start_loop(crawler: Child, gate: Gate) -> None:
        before = {process: process.cpu_seconds() for process in crawler.descendants() if process.is_renderer()}
        gate.opened.set()
        crawler.wait_for("the loop", lambda: any(process.cpu_seconds() > cpu + 0.7 for process, cpu in before.items()))

    resumes_after_kill(2, start_loop)


def test_worker_or_redirect_to_refused_address() -> None:
    refused = Site(address=REFUSED_ADDRESS, default=Response("private", headers=CORS))
    site = Site(
        {
            "/": app("hold(message(new Worker('/worker.js')).then(show))"),
            "/worker.js": javascript(
                "fetch('/away').then(() => 'worker succeeded', () => 'worker failed').then(postMessage)"
            ),
            "/away": redirect(refused.url("/redirected")),
            "/leave": app(f"show('kept'); location = '{refused.url('/navigated')}'"),
        }
    )
    result = crawl(site.url(), site.url("/leave"), *ALWAYS, "--scope", "any")
    result.record(site.url()).shows("worker failed").has_note("--allow-net")
    result.record(site.url("/leave")).shows("kept").has(redirect_to=refused.url("/navigated"))
    result.record(refused.url("/navigated")).has(status=None).has_note("--allow-net")
    equal(refused.connections, 0)


def test_shadow_dom() -> None:
    script = """
    const attach = (host, mode, markup) => Object.assign(host.attachShadow({mode}), {innerHTML: markup});
    attach(document.querySelector('#open'), 'open',
      '<p class=part>one</p><slot name=a>unused</slot><p class=part>three</p><slot></slot>'
      + '<slot name=b><p class=part>five</p></slot>');
    const root = attach(document.querySelector('#closed'), 'closed', '<p class=part>six</p><div></div>');
    attach(root.querySelector('div'), 'closed', '<p class=part>seven</p><a href=/next>Next</a>');
    """
    body = """<div id=open><p class=part>four</p><p class=part slot=a>two</p><p slot=missing>unassigned</p></div>
    <div id=closed></div>"""
    site = Site({"/": app(script, body), "/next": NEXT_PAGE})
    rules = rule_file({"name": "parts", "each": {"css": ".part"}, "fields": {"text": {"css": ":scope"}}})
    result = crawl(site.url(), *ALWAYS, "--rules", rules)
    words = ["one", "two", "three", "four", "five", "six", "seven"]
    equal(result.record(site.url()).shows().text.split(), [*words, "Next"])
    equal([item["text"] for item in result.data("parts")], words)
    expect_next_page(result, site)


def test_list_that_recycles_rows() -> None:
    script = """
    const list = document.querySelector('#list');
    const draw = () => {
      const first = Math.floor(scrollY / 100);
      list.innerHTML = Array.from({length: 20}, (_, n) => first + n).filter(n => n < 60)
        .map(n => `<div class=row style="position: absolute; top: ${n * 100}px">Row number ${n}.</div>`).join('');
    };
    addEventListener('scroll', draw);
    draw();
    """
    site = Site({"/": app(script, '<div id=list style="position: relative; height: 6000px"></div>')})
    rules = rule_file(
        {"name": "rows", "steps": [{"scroll": "end", "max": 20}], "fields": {"rows": {"css": ".row", "all": True}}}
    )
    result = crawl(site.url(), "--content", "text", "--rules", rules)
    result.record(site.url()).has(notes=[])
    equal(result.data("rows"), [{"rows": [f"Row number {n}." for n in range(60)]}])
