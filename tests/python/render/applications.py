"""Checks rendering on pages that behave as real applications do."""

import json

from kit import CORS, Response, Site, dolomedes, equal, html, json_response, redirect

from .harness import ALWAYS, TWO_BROWSERS, Crawl, app, crawl, rule_file

ROWS = {"name": "row", "each": {"css": ".row"}, "fields": {"name": {"css": ":scope"}}}
MORE = """let rows = 0;
const more = () => { for (let n = 0; n < 10; n++) show(`<b class="row" style="display: block; height: 90px">${rows++}</b>`); };
more();"""
PROSE = "<p>This text was written on the server.</p>" * 20


def names(result: Crawl) -> list[str]:
    return [item["name"] for item in result.data("row")]


def test_scroll_above_a_tall_footer() -> None:
    script = "new IntersectionObserver(([it]) => it.isIntersecting && rows < 50 && more()).observe(end);"
    site = Site({"/": app(MORE + script, '<p id="end">end</p><footer style="height: 1500px">Footer</footer>')})
    result = crawl(site.url(), "--rules", rule_file(ROWS | {"steps": [{"scroll": "end"}]}))
    equal(names(result), [str(n) for n in range(50)])


def test_click_waits_for_a_disabled_button() -> None:
    script = """const button = document.querySelector('button');
    button.onpointerdown = () => {
      more();
      if (rows === 30) return button.remove();
      button.disabled = true;
      setTimeout(() => button.disabled = false, 3600);
    };"""
    site = Site({"/": app(MORE + script, "<button>Load&nbsp; <b>more</b></button>")})
    steps = [{"click": "button", "text": "load more"}, {"click": ".misspelt"}]
    result = Crawl(site.url(), "--rules", rule_file(ROWS | {"steps": steps}))
    warnings = result.start().finish().stderr
    equal(len(names(result)), 30)
    assert "`click: .misspelt` has found nothing" in warnings and "load more" not in warnings, warnings


def test_the_tree_and_the_forms_are_those_of_the_browser() -> None:
    script = """for (const chain of ['p div', 'a a', 'table div', 'div tr td', 'p span ul li']) {
      let parent = document.body;
      for (const tag of chain.split(' ')) parent = parent.appendChild(document.createElement(tag));
      parent.innerHTML = `<b class="row">${chain}</b>`;
    }
    size.value = 'L';
    count.value = '3';"""
    body = '<template><b class="row"></b></template><select id="size"><option>S<option>L</select><input id="count">'
    chains = ["p > div", "a > a", "table > div", "div > tr > td", "p > span > ul > li"]
    fields = {chain: {"css": f"body > {chain} > b"} for chain in chains}
    fields |= {"size": {"css": "option:checked"}, "count": {"css": "input", "attr": "value"}}
    site = Site({"/": app(script, body)})
    result = crawl(site.url(), *ALWAYS, "--rules", rule_file(ROWS, {"name": "page", "fields": fields}))
    equal(result.data("page"), [{chain: chain.replace(" >", "") for chain in chains} | {"size": "L", "count": "3"}])
    equal(len(names(result)), len(chains))


def test_links_keep_the_encoding_of_their_page() -> None:
    page = Response('<a href="/find?q=é">a</a>'.encode("cp1252"), "text/html; charset=windows-1252")
    site = Site({"/": page})
    equal(sorted(crawl(site.url(), *ALWAYS).urls()), [site.url(), site.url("/find?q=%E9")])


def test_routes_are_paginated_and_explained() -> None:
    script = """const page = Number(location.hash.split('page=')[1]);
    if (page < 4) show(`<b class="row">${page}</b>`);"""
    site = Site({"/": app(script, '<a href="#/hidden">a</a>')})
    rules = rule_file(ROWS | {"render": "always", "paginate": {"param": "page"}})
    result = crawl(site.url("/#/list?page=1"), "--rules", rules, "--exclude", "hidden")
    equal(names(result), ["1", "2", "3"])
    answer = dolomedes("why", site.url("/#/hidden"), "--data-dir", result.out.with_name("data"), "--json").finish(None).stdout
    equal(json.loads(answer)["url"], site.url("/#/hidden"))
    assert "--exclude" in answer, answer


def test_a_reply_is_named_by_its_first_url() -> None:
    site = Site({"/": app("fetch('/products')"), "/products": redirect("/v2"), "/v2": json_response(["a", "b"])})
    rule = {"name": "row", "each": {"reply": "/products", "json": "$[*]"}, "fields": {"name": {"json": "$"}}}
    equal(names(crawl(site.url(), "--rules", rule_file(rule))), ["a", "b"])


def test_a_failing_api_makes_no_item_gone_and_can_be_retried() -> None:
    site = Site({"/login": html("Sign in")})
    faults = {"own": Response(status=503), "other": Response(status=503, headers=CORS), "login": redirect("/login")}
    for name in [*faults, "empty"]:
        url = site.url(f"/api/{name}", "b.test" if name == "other" else None)
        script = f"""fetch('{url}').then(it => it.json()).then(all => all.forEach(it => show(`<b class="row">${{it}}</b>`)))"""
        site.routes[f"/page/{name}"] = app(script, PROSE)
        site.routes[f"/api/{name}"] = Response('["a"]', "application/json", headers=CORS)
    pages = [site.url(f"/page/{name}") for name in [*faults, "empty"]]
    result = Crawl(*pages, *ALWAYS, *TWO_BROWSERS, "--rules", rule_file(ROWS), "--only-changes").run()
    site.routes.update({f"/api/{name}": fault for name, fault in faults.items()} | {"/api/empty": json_response([])})
    result.run("--refresh")
    equal([(item["url"], item["change"]) for item in result.items()[4:]], [(site.url("/page/empty"), "gone")])
    equal(sum(bool(record.notes_with("not marked as gone")) for record in result.records()), 3)
    site.routes["/api/own"] = json_response(["a", "b"])
    result.run("--retry-failed")
    equal([(item["data"], item["change"]) for item in result.items()[5:]], [({"name": "b"}, "new")])
