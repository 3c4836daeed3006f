"""`check`, and the pages of a broken link in `report`."""

import json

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
