"""A year of nightly rounds costs no more than two months: `tests/run --python endurance/year.py -n 0 -s`."""

import random

import pytest

from kit import Site, html, links
from tables.harness import Postgres, hits
from tables.retention import spider_of


@pytest.mark.timeout(3600)
def test_requests_and_space_stay_flat():
    rng, site, database = random.Random(0), Site(), Postgres()
    spider = spider_of(site, "--sink", database.url, "--keep", "30")
    prices = dict.fromkeys(range(200), 5)
    costs = {}
    for night in range(1, 366):
        for number, sold_out in enumerate(rng.sample(sorted(prices), 2)):
            del prices[sold_out]
            prices[200 + 2 * night + number] = 5
        prices |= dict.fromkeys(rng.sample(sorted(prices), 10), night)
        site.routes = {f"/p/{it}": hits([it], price) for it, price in prices.items()}
        site.routes["/"] = html(links(*site.routes))
        site.log.clear()
        spider.run("--refresh", "--strict")
        if night % 30 == 0 or night == 365:
            assert spider.table() == database.table() == prices
            space = sum(path.stat().st_size for path in spider.out.rglob("*"))
            costs[night] = len(site.log), space, int(database.sql("SELECT count(*) FROM pages"))
            print(f"round {night}: requests, bytes and rows of pages: {costs[night]}", flush=True)
    assert all(late <= 1.2 * early for early, late in zip(costs[60], costs[365], strict=True))
