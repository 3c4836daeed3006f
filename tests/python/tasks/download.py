"""`download`."""

import json
import random
import re
from urllib.parse import unquote

import pytest

from kit import Gate, Response, Site, contains, html, links, redirect
from render.harness import LOCAL, QUICK
from tasks.harness import Folder

PNG = Response(b"\x89PNG\r\n\x1a\n", "image/png")


def download(folder, site, *options, code=0):
    return json.loads(folder.fetch("download", site.url(), "-o", "copy", "--json", *options, code=code).stdout)


def targets(page):
    return [page.parent / unquote(link.partition("#")[0]) for link in re.findall(r'(?:href=|src=|url\()"([^"]+)"', page.read_text())]


def test_every_link_and_asset_leads_to_its_own_file_inside_the_copy():
    folder, cdn = Folder(), Site({"/s": Response("p { background: url(i.png) }", "text/css"), "/i.png": PNG})
    paths = ["/a", "/a/b", "/A", "/a.html", "/a?x=1", "/a?x=/../..", "/..%2F..%2Fup", "/.git/config", "/linked/x", "/mine.html", "/%00", "/raw", "/raw/x"]
    paths += ["/" + "%C3%A9" * 300 + end for end in "12"]
    site = Site(default=lambda it: html(f"<p>{it.path}{it.query and '?'}{it.query}</p><img src=/i.png>", it.url))
    site.routes |= {"/robots.txt": Response(), "/i.png": PNG, "/raw": Response("<p>/raw</p>"), "/old": redirect("/a/b")}
    site.routes["/"] = html(links(*paths, "/old#end") + f"<link rel=stylesheet href={cdn.url('/s', 'cdn.test')}>")
    (folder.path / "copy").mkdir()
    (folder.path / "copy/linked").symlink_to(folder.temporary)
    (folder.path / "copy/mine.html").write_text("mine")

    download(folder, site, "--strict")
    *pages, sheet = targets(folder.path / "copy/index.html")
    assert [re.search("<p>(.*?)</p>", page.read_text())[1] for page in pages] == [*paths, "/a/b"]
    assert {image.read_bytes() for page in [*pages, sheet] for image in targets(page)} == {PNG.body}
    assert all(name.startswith("copy/") and "/." not in name for name in folder.files())
    assert folder.files()["copy/mine.html"] == b"mine"
    assert not list(folder.temporary.iterdir())
    assert download(folder, site)["written"] == 0


def test_a_later_run_updates_the_copy_and_an_outage_deletes_nothing():
    folder = Folder()
    pages = {f"/{name}": html(name, name) for name in ["changed", "edited", "deleted", "gone", "linked"]}
    site = Site({"/": html(links(*pages)), **pages})
    download(folder, site)
    before = folder.files("copy")
    site.routes.clear()
    assert not download(folder, site, code=None)["complete"]
    assert folder.files("copy") == before

    (folder.path / "copy/edited.html").write_text("mine")
    (folder.path / "copy/deleted.html").unlink()
    site.routes |= {"/": html(links("/linked", "/new")), "/deleted": pages["/deleted"]}
    site.routes |= {f"/{name}": html("fresh", name) for name in ["changed", "edited", "new"]}
    update = download(folder, site)
    files = folder.files("copy")
    assert (update["edited"], update["kept"], update["removed"]) == (["edited.html"], ["linked.html"], 1)
    assert sorted(files) == [f"{name}.html" for name in ["changed", "deleted", "edited", "index", "linked", "new"]]
    assert b"fresh" in files["changed.html"]
    assert files["edited.html"] == b"mine"


def test_updates_do_not_grow_the_state_and_keep_each_last_good_body():
    folder = Folder()
    pages = {f"/{name}": html(name, name) for name in ["same", "busy", "emptied", "failing", "a", "b", "c", *range(20)]}
    site = Site({"/": html(links(*pages)), **pages})
    download(folder, site)
    site.routes |= {f"/{name}": html("last good", name) for name in ["emptied", "failing", "a"]}
    download(folder, site)
    before = folder.files("copy")

    site.routes |= {"/emptied": Response("", "text/html"), "/failing": Response(status=403)}
    site.routes |= dict.fromkeys(["/a", "/b", "/c"], html("Back soon"))
    lines = []
    for night in range(6):
        site.routes["/busy"] = html(f"night {night}", "busy")
        if night == 1:
            site.routes |= {name: pages[name] for name in ["/b", "/c"]}
        if night == 5:
            for name in before:
                (folder.path / "copy" / name).unlink()
        assert not download(folder, site)["complete"]
        [records] = (folder.path / "copy").rglob("pages.jsonl")
        lines.append(len(records.read_bytes().splitlines()))

    files = folder.files("copy")
    assert b"night 5" in files["busy.html"]
    assert files | {"busy.html": b""} == before | {"busy.html": b""}
    assert lines[3] == lines[4] == lines[5], lines


def test_a_shortened_journal_still_tells_our_files_from_edited_ones():
    folder = Folder()
    site = Site({"/": html(links("/mine")), "/mine": html("theirs")})
    download(folder, site)
    (folder.path / "copy/mine.html").write_text("mine")
    for night in range(10):
        site.routes["/"] = html(f"night {night}" + links("/mine"))
        update = download(folder, site)
        assert (update["written"], update["edited"]) == (1, ["mine.html"])
    [journal] = (folder.path / "copy").rglob("written.jsonl")
    assert journal.read_text().count("digest") < 10


@pytest.mark.parametrize("failure", [html("Back soon"), Response(status=403)])
def test_an_outage_does_not_bring_back_a_deleted_page(failure):
    folder = Folder()
    pages = {f"/{name}": html(name, name) for name in ["a", "b", "c", "gone"]}
    site = Site({"/": html(links(*pages)), **pages})
    download(folder, site)
    site.routes["/"] = html(links("/a", "/b", "/c"))
    del site.routes["/gone"]
    assert download(folder, site)["removed"] == 1
    before = folder.files("copy")

    site.routes |= dict.fromkeys(pages, failure)
    for _ in range(3):
        download(folder, site)
        assert folder.files("copy") == before
    site.routes |= {"/": html(links(*pages)), **pages}
    download(folder, site, "--strict")
    assert b"gone" in folder.files("copy")["gone.html"]


def test_assets_do_not_hide_that_most_pages_are_gone():
    folder = Folder()
    pages = {f"/{number}": html(f"<img src=/{number}.png>", str(number)) for number in range(4)}
    site = Site({"/": html(links(*pages)), **pages, **{f"{path}.png": PNG for path in pages}})
    download(folder, site, "--strict")
    site.routes |= dict.fromkeys(pages, Response(status=404))
    assert [it["kind"] for it in download(folder, site, "--strict", code=3)["shortfalls"]] == ["gone_held"]


def test_it_resumes_after_a_kill():
    folder, gate = Folder(), Gate(html("Late"))
    site = Site({"/": html(links("/late")), "/late": gate})
    child = folder.start("download", site.url(), "-o", "copy", *LOCAL, *QUICK)
    gate.wait()
    child.kill()
    site.routes["/late"] = Response("<p>Grüße".encode("latin-1"), "text/html; charset=iso-8859-1")
    download(folder, site, "--strict")
    assert folder.files("copy")["late.html"] == "\ufeff<p>Grüße".encode()
    assert len(site.requests("/")) == 1


def test_markdown():
    folder = Folder()
    site = Site({"/": html("<p>See <a href=/docs/a.html#x>this</a>.", "Home"), "/docs/a.html": html("<p>Go <a href=/>back</a>.", "A [1]")})
    download(folder, site, "--as", "markdown")
    files = folder.files("copy")
    contains(files.pop("llms.txt").decode(), "# Home\n", "- [A (1)](docs/a.md)\n")
    assert files == {"index.md": b"See [this](docs/a.md#x).\n", "docs/a.md": b"Go [back](../index.md).\n"}


def test_files_of_one_type():
    def pdf(text, name=""):
        return Response(b"%PDF-" + text, "application/pdf", headers={"Content-Disposition": f"attachment; {name}"})

    folder, cdn, large = Folder(), Site({"/c.pdf": pdf(b"c")}), bytes(range(256)) * 100_000
    routes = {"/1/a.pdf": pdf(b"1"), "/2/a.pdf": pdf(large), "/get": pdf(b"g", "filename*=UTF-8''..%2F%C3%9Cber.pdf")}
    site = Site({"/": html(links(*routes, cdn.url("/c.pdf", "cdn.test")) + "<img src=i.png>"), **routes})
    download(folder, site, "--type", "pdf", "--strict")
    assert {name: len(body) - 5 for name, body in folder.files("copy").items()} == {"a.pdf": 1, "a-2.pdf": len(large), "Über.pdf": 1, "c.pdf": 1}
    assert not site.requests("/i.png")


@pytest.mark.parametrize(("answer", "code"), [(html("Please wait"), 3), (Response("", "text/html"), 3), (redirect("/login"), 1)])
def test_a_false_success_replaces_no_file(answer, code):
    folder = Folder()
    site = Site({"/": html(links("/a", "/b", "/i.png")), "/a": html("A"), "/b": html("B"), "/i.png": PNG})
    download(folder, site)
    before, routes = folder.files(), dict(site.routes)
    site.routes |= dict.fromkeys(routes, answer) | {"/login": html("<input type=password>")}
    folder.fetch("download", site.url(), "-o", "copy", "--strict", code=code)
    assert folder.files() == before
    site.routes |= routes
    download(folder, site, "--strict")


def test_assets_come_before_pages_and_a_lack_of_them_is_reported():
    style = Response("p { background: url(wall.png) }", "text/css")
    pages = {f"/{it}": html(f"<img src=/{it}.png>", head="<meta name=robots content=nofollow>") for it in range(5)}
    images = {f"/{it}.png": Response(f"image {it}", "image/png") for it in [*range(5), "wall"]}
    site = Site({"/": html(links(*pages) + "<link rel=stylesheet href=s.css>"), "/s.css": style, **pages, **images})
    folder, command = Folder(), ["download", site.url(), "-o", "copy", "--json", "--strict", "--no-sitemaps"]
    found = json.loads(folder.fetch(*command, "--max-pages", "2", code=3).stdout)
    assert found["missing_assets"] == [site.url("/wall.png")] and "assets_missing" in str(found["shortfalls"])
    folder.fetch(*command)
    assert {name for name in folder.files("copy") if name.endswith(".png")} == {name[1:] for name in images}


def test_a_large_file_is_stored_once_and_can_be_had_again():
    photo = random.Random(1).randbytes(100_000)
    site = Site({"/": html("<img src=a.jpg><img src=b.jpg>"), "/a.jpg": Response(photo, "image/jpeg"), "/b.jpg": Response(photo, "image/jpeg")})
    folder, command = Folder(), ["download", site.url(), "-o", "copy", "--strict"]
    folder.fetch(*command)
    first, second = folder.path / "copy/a.jpg", folder.path / "copy/b.jpg"
    assert (first.stat().st_nlink, second.stat().st_nlink) == (2, 1)

    first.write_bytes(b"mine")
    contains(folder.fetch(*command).stderr, "your changes")
    assert (first.read_bytes(), second.read_bytes()) == (b"mine", photo)
    first.unlink()
    folder.fetch(*command, "--full")
    assert first.read_bytes() == photo


def test_a_copy_sends_the_referer_that_a_browser_would():
    cdn = Site({"/c.png": PNG})
    site = Site({"/": redirect("/private/page"), "/i.png": PNG})
    site.routes["/private/page"] = html(f"<img src=/i.png><img src={cdn.url('/c.png', 'cdn.test')}>")
    for options, own, other in [
        ((), site.url("/private/page"), site.url("/")),
        (("--middleware", "{referer: no-referrer}"), None, None),
    ]:
        download(Folder(), site, *options)
        assert (site.requests("/i.png")[-1].headers["referer"], cdn.requests("/c.png")[-1].headers["referer"]) == (own, other)
