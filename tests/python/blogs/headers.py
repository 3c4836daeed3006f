"""Rules that read headers, and the ends of an API like that of WordPress."""

from dataclasses import replace

import pytest

from kit import Response, Site, dolomedes, temporary_directory
from render.harness import crawl, json_lines, rule_file
from tables.harness import FIELDS, HITS, PAGED, Spider, hits, page_number

LINK = {"link": "next"}
PAGES = {"param": "page", "pages": {"header": "X-WP-TotalPages"}}
TOTAL = {"param": "page", "total": {"header": "x-wp-total"}}


def api(count, has_headers=True):
    def answer(request):
        number, pages = page_number(request), (len(site.ids) + 1) // 2
        if number > pages or number in site.broken:
            return site.broken.get(number, Response(status=400))
        near = {"first": 1, "prev": number - 1, "next": number + 1, "last": pages}
        link = ", ".join(f'<?page={to}>; rel="{rel}"' for rel, to in near.items() if 1 <= to <= pages > 1)
        headers = {"Link": link, "X-WP-Total": len(site.ids), "X-WP-TotalPages": pages, "Set-Cookie": "id=hunter2"}
        return replace(hits(site.ids[2 * number - 2 :][:2]), headers=headers if has_headers else {})

    site = Site({"/": answer})
    site.ids, site.broken = list(range(count)), {}
    return site


@pytest.mark.parametrize("paginate", [LINK, PAGES, TOTAL, {"param": "page"}], ids=str)
def test_the_table_follows_a_listing_that_shrinks_and_grows(paginate):
    site = api(0)
    spider = Spider(site.url(), {**HITS, "paginate": paginate})
    for count in (5, 4, 2, 1, 3):
        site.ids, site.log = list(range(count)), []
        assert not spider.round() and "warning" not in spider.stderr
        assert sorted(spider.table()) == site.ids
        assert paginate == PAGED["paginate"] or len(site.requests("/")) == (count + 1) // 2
    assert {record["error"] for record in spider.records()} <= {None, "unlinked"}


@pytest.mark.parametrize("paginate", [LINK, PAGES, TOTAL], ids=str)
def test_an_announced_page_must_exist(paginate):
    site = api(6)
    spider = Spider(site.url(), {**HITS, "paginate": paginate})
    assert not spider.round()
    counted = replace(hits([]), headers={"X-WP-Total": 6, "Link": "<?page=1>; rel=prev"})
    for reply in (counted, Response(status=404), Response(status=400), hits([0, 1]), hits([]), Response()):
        site.broken[2] = reply
        assert spider.round(), reply
        assert len(spider.table()) == 6


@pytest.mark.parametrize(("count", "status", "is_end"), [(5, 400, True), (5, 404, True), (5, 403, False), (5, 500, False), (6, 400, False)])
def test_only_a_client_error_after_a_short_page_is_an_end(count, status, is_end):
    site = api(count, has_headers=False)
    site.broken[4] = Response(status=status)
    spider = Spider(site.url(), PAGED)
    assert spider.round() == (set() if is_end else {f"status_{status}"})
    assert (spider.records()[-1]["error"] is None) == is_end


def test_a_deletion_during_the_round_deletes_no_other_entry():
    site = api(6)
    spider = Spider(site.url(), {**HITS, "paginate": TOTAL})
    assert not spider.round()
    site.broken[1] = site.routes["/"](site.requests("/")[0])
    site.ids.remove(0)
    assert "listing_broken" in spider.round() and len(spider.table()) == 6
    site.broken.clear()
    assert not spider.round() and spider.changes() == [("gone", 0)]


def test_a_next_page_that_no_rule_requests_is_told():
    spider = Spider(api(6).url(), HITS)
    spider.round()
    assert "paginate: {link: next}" in spider.stderr
    spider = Spider(api(6).url(), {**HITS, "follow": {"header": "Link", "rel": "next"}})
    assert not spider.round() and "warning" not in spider.stderr and len(spider.table()) == 6


@pytest.mark.parametrize("more", [{}, {"paginate": LINK}, {"paginate": PAGES}], ids=str)
def test_links_back_to_the_first_page_repeat_no_item(more):
    rules = rule_file({"name": "post", "each": HITS["each"], "fields": FIELDS, **more})
    assert sorted(it["id"] for it in crawl(api(9).url(), "--rules", rules).data("post")) == list(range(9))


def test_header_fields_in_crawls_archives_and_saved_cases():
    site, cases = api(3), temporary_directory()
    rules = rule_file({**HITS, "paginate": LINK, "fields": {**FIELDS, "of": {"header": "X-WP-Total", "type": "number"}}})
    job = crawl(site.url(), "--rules", rules, "--warc")
    assert [it["of"] for it in job.data("product")] == [3, 3, 3]
    extracted = json_lines(dolomedes("extract", "--rules", rules, *job.out.glob("warc/*.warc.gz")).finish().stdout)
    assert [it["data"] for it in extracted] == job.data("product")
    dolomedes("rules", "try", rules, site.url(), "--save", cases, "--allow-net", "127.0.0.1/32").finish()
    dolomedes("rules", "test", rules, cases).finish()
    (saved,) = (path.read_text() for path in cases.glob("*.case.json"))
    assert '"of": 3' in saved and "page=2" in saved and "hunter2" not in saved


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"fields": {"id": {"header": "Set-Cookie"}}}, "secrets"),
        ({"fields": {"id": {"header": "a b"}}}, "invalid header name"),
        ({"fields": {"id": {"header": "Date", "rel": "next"}}}, "only to `header: Link`"),
        ({"fields": {"id": {"json": "$.id", "rel": "next"}}}, "add `header: Link`"),
        ({"paginate": {**LINK, "param": "page"}}, "give either"),
        ({"paginate": {**LINK, "start": 2}}, "page numbers"),
    ],
)
def test_mistakes_are_refused(change, message):
    child = dolomedes("rules", "check", rule_file(HITS | change)).finish(None)
    assert child.process.returncode and message in child.stderr
