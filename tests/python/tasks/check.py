"""`check`, and the pages of a broken link in `report`."""

import json

import pytest

from kit import Response, Site, contains, free_port, html, links, redirect
from tasks.harness import Folder


def test_twenty_planted_faults_with_all_their_pages():
    folder = Folder()
    outside = Site({"/": html("<p id=here><img src=/own.png>" + links("/further")), "/moved": redirect("/lost"), "/shy": Response(status=403)})
    out = outside.url("", "outside.test")
    site = Site({"/old": redirect("/nowhere"), "/error": Response(status=500), "/loop": redirect("/loop2"), "/loop2": redirect("/loop")})
    own = site.url("")
    plain = [f"{own}{path}" for path in ["/gone", "/gone?page=2", "/old", "/error", "/loop", "/a#nothing", "/a#HERE", "/alias#nothing"]]
    plain += [f"{out}/gone", f"{out}/moved", f"{out}/#nothing", f"http://127.0.0.1:{free_port()}/", "http://[bad"]
    marked = {f"{own}/1.png": "<svg><use href={}></use></svg>", f"{own}/2.png": "<img srcset='{} 2x'>", f"{out}/3.js": "<script src={}></script>"}
    marked |= {f"{out}/4": "<a rel=nofollow href={}>x</a>", f"{own}/5": "<iframe src={}></iframe>"}
    sound = links("#", "#top", "/a#here", "/a#caf%C3%A9", "/alias#here", "#/route", "mailto:a@b.test", f"{out}/#here", f"{out}/shy")
    body = links(*plain) + "".join(markup.format(url) for url, markup in marked.items()) + sound
    site.routes |= {
        "/": html(links("/a", "/b") + "<link rel=stylesheet href=s.css>"),
        "/a": html(f"<p id=here><a name=café></a>{body}", "A"),
        "/b": html(body, "B"),
        "/alias": redirect("/a"),
        "/s.css": Response("p { background: url(6.png) }", "text/css"),
        "/sitemap.xml": Response(f"<urlset><url><loc>{own}/7</loc></url></urlset>", "text/xml"),
    }
    expected = {url: site.urls("/a", "/b") for url in [*plain, *marked]}
    expected |= {f"{own}/6.png": [f"{own}/s.css"], f"{own}/7": [f"{own}/sitemap.xml"]}

    found = json.loads(folder.fetch("check", site.url(), "--json", code=1).stdout)
    assert len(expected) == 20
    assert {link["url"]: link["pages"] for link in found["broken"]} == expected
    assert [link["url"] for link in found["unverified"]] == [f"{out}/shy"]
    assert not outside.requests("/further") + outside.requests("/own.png")
    assert folder.is_clean()


def test_a_section_is_checked_with_its_links_to_the_rest():
    site = Site({"/docs/": html(links("/", "/private")), "/": html(links("/gone")), "/private": Response(status=401)})
    contains(Folder().fetch("check", site.url("/docs/"), "--scope", "prefix").stderr, "0 broken, 1 not verified")
    Folder().fetch("check", site.url("/docs/"), "--scope", "prefix", "--strict", code=3)
    contains(Folder().fetch("check", site.url("/typo"), code=1).stdout, "/typo (status 404)")


def test_the_report_names_every_page_with_a_broken_link():
    folder = Folder()
    site = Site({"/": html(links("/a", "/gone")), "/a": html(links("/b", "/gone")), "/b": html(links("/old")), "/old": redirect("/gone")})
    folder.fetch("crawl", site.url())
    [broken] = json.loads(folder.run("report", "--json").stdout)["broken"]["rows"]
    assert broken["referrers"] == {"total": 3, "rows": site.urls("/", "/a", "/b")}
    folder.run("report")
    assert folder.files()["dolomedes-out/report.html"].count(b"<br>on <a") == 2


def built(folder, files):
    for name, text in files.items():
        (folder.path / name).parent.mkdir(parents=True, exist_ok=True)
        (folder.path / name).write_text(text)


def checked(folder, *arguments, code=1):
    found = json.loads(folder.fetch("check", *arguments, "--json", code=code).stdout)
    return {kind: {link["url"]: link for link in found[kind]} for kind in ("broken", "unverified", "skipped")}


def test_a_directory_with_its_files_and_lines():
    folder, outside = Folder(), Site({"/": html("<p id=here>" + links("/further"))})
    out = outside.url("", "outside.test")
    sound = links("a%20b/", "/a b/index.html?x=1#there", "old.html#there", "#top", "x.pdf#page=2", f"{out}/#here")
    faults = ["gone.html?a=1&amp;b=2", "a%20b/#nowhere", "empty/", "plain", f"{out}/gone", "file:///C:/a.pdf"]
    lines = [sound + "<link rel=stylesheet href=s.css><a href=mailto:a@b.test>", *(f'<a href="{it}">' for it in faults), "<a href=plain>"]
    files = {"index.html": "\n".join(lines), "a b/index.html": "<p id=there>", "old.html": "<meta http-equiv=refresh content='0;url=a%20b/'>"}
    files |= {"empty/x.txt": "", "plain.html": "", "x.pdf": "", "s.css": "\np { background: url(i.png) }", "unused.css": "@import 'no.css';"}
    built(folder, {f"site/{name}": text for name, text in files.items()})

    found = checked(folder, "site", "--header", "Authorization: secret")
    places = {"/gone.html": [2], "/a%20b/#nowhere": [3], "/empty/": [4], "/plain": [5, 8], f"{out}/gone": [6], "file:///C:/a.pdf": [7]}
    expected = {url: {"site/index.html": lines} for url, lines in places.items()} | {"/i.png": {"site/s.css": [2]}}
    assert {url: link["lines"] for url, link in found["broken"].items()} == expected
    assert list(found["skipped"]) == ["mailto:a@b.test"]
    assert not outside.requests("/further") and not any("authorization" in request.headers for request in outside.log)

    outside.log.clear()
    silenced = ["--offline", "--fallback-extensions", "html", "--exclude", "#nowhere$|^file:|/empty/|gone.html"]
    assert folder.fetch("check", "site", *silenced, code=1).stdout == "/i.png (there is no such file)\n  on site/s.css:2\n"
    assert not outside.log


def test_the_base_url_makes_absolute_links_local():
    folder, site = Folder(), Site({"/blog/": html(links("/blog/gone"))})
    built(folder, {"site/index.html": links(site.url("/docs/a.html"), "/docs/b.html", "../blog/", "/shop/"), "site/a.html": ""})
    assert list(checked(folder, "site", "--base-url", site.url("/docs"))["broken"]) == site.urls("/docs/b.html", "/shop/")
    assert {request.path for request in site.log} == {"/robots.txt", "/blog/", "/shop/"}


def test_a_path_is_no_host_and_no_option_is_ignored():
    folder = Folder()
    built(folder, {"README.md": "", "site/index.html": "", "bare/a.txt": ""})
    for arguments, words in [
        (["check", "README.md"], "not an HTML file"),
        (["check", "./missing"], "cannot read"),
        (["check", "site", "--max-depth", "1"], "does not apply"),
        (["check", "site", "http://a.test/"], "either"),
        (["check", "http://a.test/", "--base-url", "http://a.test/"], "need a directory"),
        *(([command, "README.md"], "is a path") for command in ["crawl", "scrape", "map", "fetch"]),
    ]:
        contains(folder.fetch(*arguments, code=2).stderr if arguments[0] != "fetch" else folder.run(*arguments, code=2).stderr, words)
    contains(folder.fetch("check", "bare", code=1).stderr, "no HTML file")


def test_marks_for_search_engines_hide_no_link_but_an_action():
    preview = {"X-Robots-Tag": "noindex, nofollow"}
    home = html("<a rel=nofollow href=/a>a</a>" + links("/?add-to-cart=1"), headers=preview, head="<meta property=og:image content=/card.png>")
    site = Site({"/": home, "/a": html(links("/gone"), headers=preview)})
    found = checked(Folder(), site.url())
    assert list(found["broken"]) == site.urls("/card.png", "/gone") and list(found["skipped"]) == [site.url("/?add-to-cart=1")]


def test_a_sick_outside_host_is_given_up_and_statuses_can_be_accepted():
    sick = Site({f"/{it}": Response(status=429, headers={"Retry-After": "3600"}) for it in range(30)})
    site = Site({"/": html(links("/teapot", *(sick.url(f"/{it}", "sick.test") for it in range(30)))), "/teapot": Response(status=418)})
    assert len(checked(Folder(), site.url(), "--accept", "410..=418", code=0)["unverified"]) == 30 and len(sick.log) < 10
    sick.log.clear()
    assert len(checked(Folder(), site.url(), "--offline")["skipped"]) == 30 and not sick.log


@pytest.mark.parametrize("status", [403, 429, 503])
def test_an_accepted_status_is_no_sign_of_a_sick_host(status):
    other = Site({f"/{it}": Response(status=status) for it in range(15)})
    site = Site({"/": html(links(*(other.url(f"/{it}", "other.test") for it in range(15))))})
    assert not any(checked(Folder(), site.url(), "--accept", status, "--strict", code=0).values())
    assert len(other.log) == 16


def test_symbolic_links_relations_and_a_base_path():
    folder = Folder()
    built(folder, {"site/a/v2/index.html": links("../c.html", "/guide/") + "<link rel=license href=/docs/no>", "site/a/c.html": ""})
    (folder.path / "site/latest").symlink_to("a/v2")
    (folder.path / "site/a/loop").symlink_to("..")
    found = checked(folder, "site", "--base-url", "/docs/")
    assert (list(found["broken"]), list(found["unverified"])) == (["/docs/c.html", "/docs/no"], ["/guide/"])
