"""What a nightly crawl needs in order to go on for years."""

from urllib.parse import unquote

import pytest

from kit import NOT_FOUND, Response, Site, html, links
from tables.harness import HITS, Spider, hits


def shop():
    site = Site({f"/p/{number}": hits([number]) for number in range(5)})
    site.routes["/"] = html(links(*site.routes))
    return site, Spider(site.url(), {"name": "front", "follow": {"css": "a", "rule": "product"}}, HITS)


@pytest.mark.parametrize(("answer", "nights"), [(NOT_FOUND, [0, 2, 6]), (Response(status=403), [0, 1, 5])])
def test_a_dead_page_is_visited_ever_less_until_it_is_linked_again(answer, nights):
    site, spider = shop()
    spider.round()
    before = dict(site.routes)
    site.routes |= {"/": html(links("/p/0", "/p/1", "/p/2", "/p/3")), "/p/4": answer}
    for night in range(8):
        site.log.clear()
        assert not spider.round() or night == 0
        assert bool(site.requests("/p/4")) == (night in nights), night
    assert 4 not in spider.table()
    site.routes |= before
    assert not spider.round() and 4 in spider.table()


def test_remedies_can_be_added_to_the_nightly_command():
    site, spider = shop()
    site.routes["/p/4"] = Response(status=403)
    assert spider.round() == {"status_403"}
    assert not spider.round("--exclude", "/p/4", "--retry-failed")
    site.routes["/p/4"] = hits([4])
    assert not spider.round("--fresh") and len(spider.records()) == 6


@pytest.mark.parametrize("rotate", [lambda path: path.rename(path.with_suffix(".1")), lambda path: path.write_text("")])
def test_the_records_are_rotated(rotate):
    _, spider = shop()
    spider.round()
    rotate(spider.out / "pages.jsonl")
    assert not spider.round() and len(spider.records()) == 6


@pytest.mark.parametrize("text", ['zip, city\n1, Bern \n2, "Portland, OR"\n', "city\r\nBern\r\nPortland, OR", "zip ; city\n1 ; Bern\n2 ; Portland, OR\n"])
def test_a_typed_csv_file(text):
    site = Site({"/": hits([1])})
    spider = Spider([{"url": site.url("/?{{ it }}"), "for": {"it": {"csv": "in.csv", "column": "city"}}}], HITS)
    spider.file.with_name("in.csv").write_text(text)
    spider.round()
    assert {unquote(request.query) for request in site.requests("/")} == {"Bern", "Portland, OR"}
