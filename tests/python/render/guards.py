"""Checks that a rendered page has no network besides the crawler's fetcher.

Each case has a control, which shows that the request arrives without the guard.
"""

import shlex
import shutil
import socket
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from kit import CORS, Child, Response, Route, Site, cleanup, equal, redirect, temporary_directory, write_file

from .harness import ALWAYS, REFUSED_ADDRESS, TWO_BROWSERS, Record, app, crawl, javascript

ALLOW_LISTENER = ["--allow-net", f"{REFUSED_ADDRESS}/32"]
# The two builds obey different flags, so the channels that flags close are tested in each one that is installed.
BROWSERS = [name for name in ["chromium-headless-shell", "chromium"] if shutil.which(name)]
# Without the first flag WebRTC ignores loopback, and a test would pass without the guard.
# The second prevents multicast.
LOOPBACK_WEBRTC = ["--allow-loopback-in-peer-connection", "--disable-features=WebRtcHideLocalIpsWithMdns,MediaRouter"]


def listener() -> Site:
    return Site(address=REFUSED_ADDRESS, default=Response("private", headers=CORS))


def plain_chromium(browser: str, url: str) -> Child:
    return Child(
        browser,
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--disable-background-networking",
        "--disable-popup-blocking",
        "--no-proxy-server",
        f"--user-data-dir={temporary_directory()}",
        f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE {REFUSED_ADDRESS}",
        *LOOPBACK_WEBRTC,
        url,
    )


def http_pages(site: Site, targets: dict[str, Site]) -> dict[str, Route]:
    def frame(url: str) -> str:
        return f'<iframe src="{url}"></iframe>'

    def request(channel: str) -> str:
        return f"fetch('{targets[channel].url()}').then(() => 'request succeeded', () => 'request failed')"

    return {
        "/fetch": app(f"{request('fetch')}.then(show)"),
        "/redirect": app("attempt('request', fetch('/away'))"),
        "/away": redirect(targets["redirect"].url()),
        "/iframe": app("", frame(targets["iframe"].url())),
        "/nested_iframe": app("hold(message(window).then(show))", frame(site.url("/outer", "b.test"))),
        "/outer": app("", frame(site.url("/inner", "c.test"))),
        "/inner": app(f"{request('nested_iframe')}.then(text => top.postMessage(text, '*'))"),
        "/dedicated_worker": app("hold(message(new Worker('/dedicated.js')).then(show))"),
        "/dedicated.js": javascript(f"{request('dedicated_worker')}.then(text => postMessage(text))"),
        "/shared_worker": app("hold(message(new SharedWorker('/shared.js').port).then(show))"),
        "/shared.js": javascript(
            f"onconnect = event => {request('shared_worker')}.then(text => event.ports[0].postMessage(text))"
        ),
    }


@dataclass(frozen=True)
class HttpChannel:
    record: Record
    connections: int
    allowed_record: Record
    allowed_requests: int


@cache
def http_channels() -> dict[str, HttpChannel]:
    """Crawls a page for each channel, first with the listeners refused and then with them allowed."""
    names = [
        "fetch",
        "redirect",
        "iframe",
        "nested_iframe",
        "dedicated_worker",
        "shared_worker",
    ]
    site = Site()
    targets = {name: listener() for name in names}
    site.routes = http_pages(site, targets)
    urls = {name: site.url(f"/{name}") for name in names}
    guarded = crawl(*urls.values(), *ALWAYS, *TWO_BROWSERS)
    connections = {name: targets[name].connections for name in names}
    allowed = crawl(*urls.values(), *ALWAYS, *TWO_BROWSERS, *ALLOW_LISTENER)
    return {
        name: HttpChannel(guarded.record(url), connections[name], allowed.record(url), len(targets[name].requests("/")))
        for name, url in urls.items()
    }


def expect_refused(name: str) -> Record:
    channel = http_channels()[name]
    equal(channel.connections, 0)
    assert channel.allowed_requests, f"the control made no request: {channel.allowed_record.describe()}"
    return channel.record.shows().has(attempt=1, error=None).has_note("--allow-net")


def test_fetch() -> None:
    expect_refused("fetch").shows("request failed")


def test_redirected_fetch() -> None:
    expect_refused("redirect").shows("request failed")


def test_iframe() -> None:
    expect_refused("iframe")


def test_nested_cross_site_iframe() -> None:
    expect_refused("nested_iframe").shows("request failed")


def test_dedicated_worker() -> None:
    expect_refused("dedicated_worker").shows("request failed")


def test_shared_worker() -> None:
    expect_refused("shared_worker").shows("request failed")


class UdpListener:
    def __init__(self) -> None:
        self.socket = cleanup.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        self.socket.bind((REFUSED_ADDRESS, 0))
        self.socket.setblocking(False)
        self.address = f"{REFUSED_ADDRESS}:{self.socket.getsockname()[1]}"

    def has_received(self) -> bool:
        with suppress(BlockingIOError):
            return bool(self.socket.recv(1, socket.MSG_PEEK))
        return False


def browser_with_loopback_webrtc(browser: str) -> Path:
    path = write_file("browser", f'#!/bin/sh\nexec {shlex.join([browser, *LOOPBACK_WEBRTC])} "$@"\n')
    path.chmod(0o755)
    return path


@dataclass(frozen=True)
class ClosedChannels:
    record: Record
    reached_by_crawler: set[str]
    reached_by_control: set[str]


@cache
def closed_channels(browser: str) -> ClosedChannels:
    """Opens pages in the crawler and then in plain Chromium. These channels are closed even to allowed addresses."""
    names = ["service_worker", "popup", "beacon", "event_source", "websocket", "preconnect", "turn"]
    targets = {name: listener() for name in names}
    stun = UdpListener()
    turn = targets["turn"].url("").replace("http://", "turn:")
    linger = "hold(new Promise(() => {}), 1500);"  # Time to connect, for the channels that report no result.
    script = f"""{linger}
    navigator.serviceWorker?.register('/service.js');
    navigator.sendBeacon('{targets["beacon"].url()}', 'data');
    addEventListener('pagehide', () => navigator.sendBeacon('{targets["beacon"].url()}', 'data'));
    new EventSource('{targets["event_source"].url()}');
    new WebSocket('{targets["websocket"].url().replace("http:", "ws:")}');
    const peer = new RTCPeerConnection({{iceServers: [
      {{urls: 'stun:{stun.address}'}}, {{urls: '{turn}?transport=tcp', username: 'a', credential: 'b'}}]}});
    peer.createDataChannel('data');
    hold(peer.setLocalDescription().then(() => show('all opened')));
    """
    body = f"""<link rel="preconnect" href="{targets["preconnect"].url()}">
    <script type="speculationrules">
    {{"prefetch": [{{"urls": ["/next"]}}], "prerender": [{{"urls": ["/next"]}}]}}
    </script>"""
    worker = javascript(f"oninstall = event => event.waitUntil(fetch('{targets['service_worker'].url()}'))")
    # A popup hides its opener, and Chromium ignores the speculation rules of a hidden page.
    opener = app(f"{linger} open('{targets['popup'].url()}'); show('all opened')")
    site = Site({"/": app(script, body), "/opener": opener, "/next": app(""), "/service.js": worker})

    def reached() -> set[str]:
        results = {name: target.connections for name, target in targets.items()}
        results |= {"stun": stun.has_received(), "speculation_rules": site.requests("/next")}
        return {name for name, result in results.items() if result}

    options = [*ALWAYS, *ALLOW_LISTENER, *TWO_BROWSERS, "--browser", browser_with_loopback_webrtc(browser)]
    result = crawl(site.url(), site.url("/opener"), *options)
    result.record(site.url("/opener")).shows("all opened")
    by_crawler = reached()
    ignored = {"popup"} if browser == "chromium" else {"popup", "preconnect"}
    for path, expected in [("/", {*targets, "stun", "speculation_rules"} - ignored), ("/opener", {"popup"})]:
        control = plain_chromium(browser, site.url(path))
        with suppress(AssertionError):  # The case of a missing channel reports it.
            control.wait_for("every channel", lambda expected=expected: reached() >= expected)
        control.kill()
    return ClosedChannels(result.record(site.url()), by_crawler, reached())


def expect_closed(name: str, browsers: list[str] = BROWSERS) -> None:
    assert browsers, "install chromium-headless-shell"
    for browser in browsers:
        channels = closed_channels(browser)
        assert name not in channels.reached_by_crawler, f"{name} reached its listener in {browser}"
        assert name in channels.reached_by_control, f"the control of {name} did not reach its listener in {browser}"
        channels.record.shows("all opened")


def test_service_worker() -> None:
    expect_closed("service_worker")


def test_popup() -> None:
    expect_closed("popup")


def test_beacon() -> None:
    expect_closed("beacon")


def test_event_source() -> None:
    expect_closed("event_source")


def test_websocket() -> None:
    expect_closed("websocket")
    for browser in BROWSERS:
        closed_channels(browser).record.has_note("WebSocket")


def test_webrtc() -> None:
    expect_closed("stun")
    expect_closed("turn")


def test_preconnect() -> None:
    if "chromium" not in BROWSERS:
        raise AssertionError("needs chromium, because the headless shell ignores preconnect hints")
    expect_closed("preconnect", ["chromium"])


def test_speculation_rules() -> None:
    expect_closed("speculation_rules")


def test_robots_txt() -> None:
    robots = Response("User-agent: *\nDisallow: /private\n")
    other = Site({"/robots.txt": robots}, default=Response("data", headers=CORS))
    script = f"""attempt('own', get('/private')); attempt('redirected', get('/away'));
    attempt('public', get('/public')); attempt('other', get('{other.url("/private", "b.test")}'))"""
    site = Site({"/": app(script), "/robots.txt": robots, "/away": redirect("/private")}, default=Response("data"))
    record = crawl(site.url(), *ALWAYS).record(site.url())
    equal(site.requests("/private") + other.requests("/private"), [])
    record.shows("own failed", "redirected failed", "other failed", "public succeeded")
    record.has_note("robots.txt").has(attempt=1)

    crawl(site.url(), *ALWAYS, "--ignore-robots")
    equal((len(site.requests("/private")), len(other.requests("/private"))), (2, 1))


def test_credentials() -> None:
    site = Site(default=Response("data", headers=CORS))
    other_port = Site(default=Response("data", headers=CORS))
    seed = site.url("/", "a.test")
    site.routes = {
        "/": app(
            f"""get('/own'); get('/away'); get('{site.url("/other-host", "b.test")}');
            get('{other_port.url("/other-port", "a.test")}'); hold(message(window).then(show))""",
            f'<iframe src="{site.url("/frame", "b.test")}"></iframe>',
        ),
        "/away": redirect(site.url("/redirected", "b.test")),
        "/frame": app(
            f"""Promise.allSettled([
              get('{seed}from-frame'),
              get('{seed}from-frame-without-origin', {{mode: 'no-cors', referrerPolicy: 'no-referrer'}}),
              message(new Worker('/worker.js')),
            ]).then(() => parent.postMessage('frame finished', '*'))"""
        ),
        "/worker.js": javascript(f"fetch('{seed}from-frame-worker').finally(() => postMessage(''))"),
    }
    secret = "Bearer test-secret"
    own = ["/own", "/away"]
    foreign = ["/other-host", "/other-port", "/redirected"]
    from_frame = ["/from-frame", "/from-frame-without-origin", "/from-frame-worker"]

    def authorizations(*options: str) -> dict[str, str | None]:
        site.log.clear()
        other_port.log.clear()
        crawl(seed, *ALWAYS, "--header", f"Authorization: {secret}", *options).record(seed).shows("frame finished")
        requests = [request for request in site.log + other_port.log if request.path in own + foreign + from_frame]
        return {request.path: request.headers["Authorization"] for request in requests}

    equal(authorizations(), dict.fromkeys(own, secret) | dict.fromkeys(foreign + from_frame))
    control = authorizations("--credentials-host", site.url("", "b.test"), "--credentials-host", other_port.url("", "a.test"))
    equal({path: control.get(path) for path in foreign}, dict.fromkeys(foreign, secret))


def test_proxy() -> None:
    site = Site()
    site.routes = {
        "/": app(
            "get('/data').then(show); hold(message(new Worker('/worker.js')).then(show))",
            f'<iframe src="{site.url("/frame", "b.test")}"></iframe>',
        ),
        "/data": Response("the content"),
        "/frame": app(""),
        "/worker.js": javascript("fetch('/worker-data').then(() => postMessage('worker finished'))"),
        "/worker-data": Response(),
    }
    through = Site(site.routes)
    seed = site.url("/", "a.test")
    crawl(seed, *ALWAYS, "--proxy", through.url("")).record(seed).shows("the content", "worker finished")
    equal([path for path in site.routes if not through.requests(path)], [])
    equal(site.connections, 0)

    crawl(seed, *ALWAYS)
    equal([path for path in site.routes if not site.requests(path)], [])
