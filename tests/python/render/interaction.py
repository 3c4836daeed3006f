"""What steps collect, and what scripts leave for later pages."""

from itertools import count

from kit import Response, Site, html, redirect

from .harness import ALWAYS, app, crawl, javascript, rule_file

PROSE = "<p>This text was written on the server, and is long enough to be read.</p>" * 12


def run_steps(routes, *steps):
    site = Site(routes, default=html(PROSE))
    rule = {"name": "row", "match": {"url": "/$"}, "steps": steps, "each": {"css": ".row"}}
    result = crawl(site.url(), "--content", "text", "--rules", rule_file(rule | {"fields": {"name": {"css": "b"}}}))
    return site, result, [item["name"] for item in result.data("row")]


def test_next_button_keeps_every_page_and_a_changed_row_once():
    script = """let n = 0;
    (next.onclick = () => {
      next.hidden = ++n == 3;
      list.innerHTML = [...'abcd'].map(size => `<p class=row><a href=/p${n}${size}><b>${n}${size}</b></a><i>Buy</i>`).join('');
      setTimeout(() => list.firstChild.append('in stock'), 50);
    })();"""
    site, result, names = run_steps({"/": app(script, "<div id=list></div><button id=next>Next</button>")}, {"click": "#next"})
    assert names == [f"{page}{size}" for page in "123" for size in "abcd"]
    result.record(site.url()).has(notes=[])
    assert len(result.records()) == 13


def test_replaced_content_that_is_no_list_gets_a_note():
    script = """let n = 0;
    (next.onclick = () => {
      next.hidden = ++n == 2;
      list.innerHTML = ['h1', 'h2', 'h3', 'p', 'b', 'i', 'u'].map(tag => `<${tag}>${tag} ${n}</${tag}>`).join('');
    })();"""
    site, result, _ = run_steps({"/": app(script, "<div id=list></div><button id=next>Next</button>")}, {"click": "#next"})
    result.record(site.url()).has_note("replaces content")


def test_click_opens_every_toggle():
    script = """document.querySelectorAll('button').forEach((button, n) => button.onclick = () =>
      button.nextSibling.innerHTML = button.nextSibling.innerHTML ? '' : `<p class=row><b>Rate ${n}</b>`);"""
    site, result, names = run_steps({"/": app(script, "<button>Rates</button><div></div>" * 3)}, {"click": "button"})
    assert names == ["Rate 0", "Rate 1", "Rate 2"]
    result.record(site.url()).has(notes=[])


def test_sections_that_close_each_other_are_all_kept():
    script = """const buttons = [...document.querySelectorAll('button')];
    buttons.forEach((button, n) => button.onclick = () => buttons.forEach(other =>
      other.nextSibling.innerHTML = other == button ? `<p class=row><b>Answer ${n}</b>` : ''));"""
    sections = "".join(f"<section><button>Question {n}</button><div></div></section>" for n in range(4))
    _, _, names = run_steps({"/": app(script, sections)}, {"click": "button"})
    assert names == [f"Answer {n}" for n in range(4)]


def test_cards_that_navigate_are_followed():
    script = """const ways = [url => location = url, url => open(url), url => location.assign(url)];
    document.querySelectorAll('.row').forEach((card, n) => card.onclick = () => ways[n]('/p' + n))"""
    site, result, names = run_steps({"/": app(script, "<p class=row><b>Pump</b>" * 3)}, {"click": ".row"})
    assert names == ["Pump"] * 3
    assert sorted(result.urls()) == [site.url(path) for path in ["/", "/p0", "/p1", "/p2"]]


def test_consent_page_lets_the_crawl_through():
    wall = app("agree.onclick = () => { document.cookie = 'agreed=1; path=/'; location = '/' }", "<a id=agree>Agree</a>")

    def front(request):
        return html(PROSE) if "agreed" in request.headers.get("Cookie", "") else redirect("/consent/")

    _, result, _ = run_steps({"/": front, "/consent/": wall}, {"click": "#agree", "max": 1})
    assert any("written on the server" in (record["content"] or "") for record in result.records())


def test_cookies_and_storage_of_scripts_reach_the_next_page():
    script = """for (const name of ['store', 'session', 'given', 'pinned']) document.cookie = `${name}=script; path=/`;
    localStorage.token = 'guest';
    get('/api').then(show)"""
    first = Response("", status=302, headers={"Set-Cookie": "session=server; Path=/; HttpOnly", "Location": "/page"})
    site = Site(
        {
            "/": first,
            "/page": app(script, "<a href=/next>Next</a>", headers={"Set-Cookie": "store=server; Path=/"}),
            "/api": Response("reply"),
            "/next": app("show(`token ${localStorage.token}`)"),
        }
    )
    options = ["--header", "Cookie: given=user", "--middleware", "{pin-cookies: pinned}"]
    crawl(site.url(), *ALWAYS, *options).record(site.url("/next")).shows("token guest")
    assert {"store=script", "session=server"} <= set(site.requests("/api")[0].headers["Cookie"].split("; "))
    sent = site.requests("/next")[0].headers["Cookie"]
    assert sorted(sent.split("; ")) == ["given=user", "session=server", "store=script"]


def test_page_that_asks_until_it_is_ready():
    script = """out.append('Loading');
    const ask = () => fetch(location.pathname + '.txt').then(reply => reply.text()).then(text =>
      text ? out.textContent = text : setTimeout(ask, 90));
    ask();"""
    asked = count()
    page = app(script, "<p id=out></p>")
    routes = {"/ready.txt": lambda _: Response("the result" if next(asked) > 15 else ""), "/never.txt": Response("")}
    site = Site({"/ready": page, "/never": page, **routes})
    crawl(site.url("/ready"), *ALWAYS).record(site.url("/ready")).shows("the result").has(notes=[])
    crawl(site.url("/never"), *ALWAYS, "--render-timeout", "4s").record(site.url("/never")).has_note("not ready")


def test_auto_keeps_a_value_that_replaces_a_placeholder():
    page = html(f"{PROSE}<b id=price>ask us</b><script src=/s.js></script>")
    front = html(f"{PROSE}<a href=/p1>1</a><a href=/p2>2</a><script src=/s.js></script>")
    script = javascript("if (window.price) price.textContent = 'free'")
    site = Site({"/": front, "/p1": page, "/p2": page, "/s.js": script})
    rule = {"name": "price", "match": {"url": "/p"}, "fields": {"price": {"css": "#price"}}}
    assert crawl(site.url(), "--render", "auto", "--rules", rule_file(rule)).data("price") == [{"price": "free"}] * 2
