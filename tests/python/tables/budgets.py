"""The requests that a round had no budget for do not run in the next one, unless it makes them again."""

import json
from itertools import count

import pytest

from kit import NOT_FOUND, Site
from render.harness import LOCAL
from results.harness import ShopCluster
from tables.harness import HITS, PAGED, Spider, hits, page_number

PAGES = 12
CURSOR = {**HITS, "follow": {"json": "$.next", "param": "after"}}
UNKEYED_CURSOR = {name: value for name, value in CURSOR.items() if name != "key"}
LIST = {**HITS, "name": "list", "emit": False, "follow": {"url": "/{{ id }}", "rule": "product", "carry": ["price"]}}
del LIST["key"]


class Listing(Site):
    """Page N has the product N. Its cursor is new in every response."""

    def __init__(self):
        super().__init__({"/": self.page})
        self.nonces = count()
        self.read = []

    def page(self, request):
        is_cursor = request.query.startswith("after=")
        number = int(request.query.removeprefix("after=").split("-")[0]) if is_cursor else page_number(request)
        self.read.append(number)
        cursor = f"{number + 1}-{next(self.nonces)}" if number < PAGES else None
        return hits([number] if number <= PAGES else [], next=cursor)

    def take(self):
        pages, self.read = self.read, []
        return [number for number in pages if number <= PAGES]


@pytest.mark.parametrize("rule", [PAGED, CURSOR, UNKEYED_CURSOR], ids=["numbers", "cursor", "no key"])
@pytest.mark.parametrize("budgets", [[5, 5, 5, 99], [99, 5, 1, 3, 99, 99]], ids=["first", "later"])
@pytest.mark.parametrize("flag", ["--max-pages", "--max-pages-per-host"])
def test_each_round_reads_a_listing_once_from_its_start(rule, budgets, flag):
    site = Listing()
    spider = Spider(site.url(), rule)
    for budget in budgets:
        assert not spider.round(flag, budget)
        assert site.take() == list(range(1, min(budget, PAGES) + 1))
        assert "key" not in rule or "gone" not in dict(spider.changes())
    assert sorted(spider.table()) == list(range(1, PAGES + 1))


def test_a_request_with_carried_values_runs_once_and_with_new_values():
    site = Site({"/robots.txt": NOT_FOUND}, default=lambda request: hits([int(request.path[1:])]))
    fields = {"id": {"json": "$.hits[0].id", "type": "number"}, "price": {"template": "{{ carried.price }}", "type": "number"}}
    spider = Spider(site.url(), LIST, {"name": "product", "fields": fields, "key": ["id"]})
    for price, budget, requests in [(1, 3, 3), (2, 99, 9), (3, 3, 3), (4, 99, 9)]:
        site.routes["/"] = hits(range(8), price)
        site.log.clear()
        assert not spider.round("--max-pages", budget)
        assert len([request for request in site.log if request.path != "/robots.txt"]) == requests
        assert {line["data"]["price"] for line in spider.lines} == {price}
    assert spider.table() == dict.fromkeys(range(8), 4)


@pytest.mark.parametrize("shards", [1, 2])
def test_a_job_does_the_same_and_its_export_lacks_nothing(shards):
    site, cluster = Listing(), ShopCluster(1)
    rules = json.dumps({"follow-only": True, "start": site.url(), "rules": [PAGED]})
    cluster("job", "submit", "--name", "shop", "--rules-text", rules, "--shards", shards, "--delay", 0, "--wait", *LOCAL)
    site.take()
    for budget, rest in [(5, []), (5, []), (2, []), (99, list(range(3, PAGES + 1)))]:
        # A higher budget continues the round.
        cluster("job", "update", "shop", "--max-pages-per-host", budget)
        cluster("job", "wait", "shop")
        assert site.take() == rest
        cluster("job", "refresh", "shop", "--wait")
        assert site.take() == list(range(1, min(budget, PAGES) + 1))
        assert "warning" not in cluster.export().stderr
