"""A month of nights on twenty shops. Each site's table is one that the site really had, or the verdict names that site, and a night
with only ordinary changes raises no alarm. A reader of the changes that stops anywhere has the same tables.

NIGHTS_SEEDS sets the number of months, and NIGHTS_FIRST the first seed.
"""

import os
import random
import zlib

import pytest

from kit import Response, equal, html, wait_for
from tables.market import InCluster, Market, OnLaptop, Reader, Shop

FIRST = int(os.environ.get("NIGHTS_FIRST", 0))
SEEDS = int(os.environ.get("NIGHTS_SEEDS", 1))
NIGHTS = 30
# A larger shop has a listing, which keeps a night short.
MAX_PAGES = 14
PRICES = range(50, 3000)


def ordinary(shop, chance):
    skus = list(shop.prices)
    for sku in chance.sample(skus, chance.randrange(len(skus) // 3 + 1)):
        shop.prices[sku] = chance.choice(PRICES)
    for sku in chance.sample(skus, chance.randrange(len(skus) // 20 + 2) * (len(skus) > 3)):
        del shop.prices[sku]
    for _ in range(chance.randrange(len(skus) // 20 + 2)):
        shop.prices[f"N{chance.getrandbits(40)}"] = chance.choice(PRICES)
    if chance.random() < 0.05:
        shop.prices = {sku: price // 2 + 20 for sku, price in shop.prices.items()}


def outage(shop, chance):
    failure = chance.choice([Response(status=500), Response(status=404), html("<h1>Back soon</h1>")])
    shop.failing = lambda _: failure


def some_pages_fail(shop, chance):
    salt = chance.getrandbits(32)
    shop.failing = lambda path: Response(status=500) if zlib.crc32(path.encode(), salt) % 3 == 0 else None


def redesign(shop, chance):
    shop.classes[chance.choice(list(shop.classes))] = "aside"


def prices_in_cents(shop, _):
    shop.factor = 100


def failed_import(shop, chance):
    # A very small shop may well lose most of its products.
    shop.left = chance.randrange(len(shop.prices) // 4) if len(shop.prices) >= 14 else 0


INCIDENTS = [outage, some_pages_fail, redesign, prices_in_cents, failed_import]


def interrupt(user, market, chance):
    """Kills the crawl or one node in the middle of a night. Returns the command that waits for the end of that night."""
    market.log.clear()
    running, requests = user.start(), chance.randrange(1, 160)
    wait_for("the requests", lambda: len(market.log) >= requests or not running.is_running(), interval=0.002)
    if isinstance(user, OnLaptop):
        running.kill()
        return user.start
    node = chance.choice(user.cluster.nodes)
    node.kill()
    node.start()
    running.finish(None, 120)
    return lambda: user.cluster.start("job", "wait", "shops", "--strict", "--json")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(FIRST, FIRST + SEEDS))
@pytest.mark.parametrize("place", ["laptop", "cluster"])
def test_each_table_is_one_that_its_shop_has_had(place, seed):
    chance = random.Random(seed)
    counts = [3, 500, *(round(3 * (500 / 3) ** chance.random()) for _ in range(18))]
    market = Market(*(Shop(f"s{at}", count, count <= MAX_PAGES, chance.random() < 0.5) for at, count in enumerate(counts)))
    # If the first prices were all low, ordinary changes could raise those of a small shop as much as a misread separator does.
    for shop in market.shops.values():
        shop.prices = {sku: chance.choice(PRICES) for sku in shop.prices}
    flags = chance.choice([[], ["--only-changes"], ["--only-changes", "--keep", 2]])
    user = OnLaptop(market, *flags) if place == "laptop" else InCluster(market, *flags, "--shards", 1 + seed % 2, nodes=3)
    user.night()
    tables, broken, reader = user.tables(), {}, Reader()

    for night in range(2, NIGHTS + 1):
        for name, shop in market.shops.items():
            ordinary(shop, chance)
            if name in broken and chance.random() < 0.6:
                shop.repair()
                del broken[name]
        if chance.random() < 0.5:
            for name in chance.sample(sorted(market.shops.keys() - broken.keys()), chance.randint(1, 3)):
                broken[name] = chance.choice(INCIDENTS)
                broken[name](market.shops[name], chance)

        def check(now, excused):
            for name, table in now.items():
                is_real = table in (tables[name], market.shops[name].table())
                assert is_real or name in excused, f"night {night}: {name} has a table that it never had, after {broken.get(name)}: {len(table)} rows"

        partly_read = {name for name, incident in broken.items() if incident is some_pages_fail}
        if chance.random() < 0.15:
            start, user.start = user.start, interrupt(user, market, chance)
            check(user.tables(), partly_read)
            named = user.night(code=None)
            user.start = start
        else:
            named = user.night(code=None)

        now = user.tables()
        check(now, partly_read & named.keys())
        assert named.keys() <= broken.keys(), f"night {night}: a false alarm: {user.verdict['sites']}"
        assert broken or user.verdict["complete"], f"night {night}: a false alarm: {user.verdict['shortfalls']}"
        for name, truth in user.truth().items():
            assert now[name] == truth or name in named, f"night {night}: {name} is outdated, but not named, after {broken.get(name)}"
        equal({name: site["rows"] for name, site in user.sites().items() if name not in named}, {name: len(now[name]) for name in now if name not in named})
        while not reader.read(user, lambda count: chance.randint(0, 4 * count)):
            pass
        equal(reader.tables(user), now)
        tables = now
