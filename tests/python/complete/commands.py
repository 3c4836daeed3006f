"""`crawl`, `extract`, `rules try` and a scrape end at the same page."""

import pytest

from api.harness import serve
from kit import Server, dolomedes, html, redirect
from render.harness import LOCAL, crawl, json_lines, rule_file

REAL, STUB = "<h1>real</h1>", "<h1>stub</h1>"


def refresh(content):
    return f'<meta http-equiv=refresh content="{content}">'


def after_cookie(request):
    return html(REAL) if request.headers["Cookie"] else html(refresh("0;url=/") + STUB, headers={"Set-Cookie": "seen=1"})


SITES = {
    "redirect": (redirect("/real"), ["real"]),
    "refresh header": (html(STUB, headers={"Refresh": "0;url=/real"}), ["real"]),
    "meta refresh": (html(refresh("0;url=/real") + STUB), ["real"]),
    "reload after a cookie": (after_cookie, ["real"]),
    "reload every five minutes": (html(refresh("300;url=/") + REAL), ["real"]),
    "endless reload": (html(refresh("0;url=/") + STUB), []),
    "challenge": (html(STUB, headers={"cf-mitigated": "challenge"}), []),
}


@pytest.mark.parametrize("name", SITES)
def test_all_commands_agree(name):
    front, expected = SITES[name]
    site = Server({"/": front, "/real": html(REAL), "/other": html("No heading")})
    rules = rule_file({"name": "page", "each": {"css": "body:has(h1)"}, "fields": {"heading": {"css": "h1"}}})

    def headings(*command):
        return [item["data"]["heading"] for item in json_lines(dolomedes(*command).finish(None).stdout)]

    job = crawl(site.url(), site.url("/other"), "--rules", rules, "--warc")
    assert [data["heading"] for data in job.data("page")] == expected
    assert ("shortfalls" in job.record(site.url())) == (not expected)
    assert headings("extract", "--rules", rules, *job.out.glob("warc/*.gz")) == expected
    assert headings("rules", "try", rules, site.url(), *LOCAL) == expected
    reply = serve().scrape(site.url(), onlyMainContent=False)
    assert ([reply.ok()["data"]["markdown"].strip("# \n")] if reply.status == 200 else []) == expected
