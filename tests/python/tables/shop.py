"""A generated shop changes and breaks for 30 rounds, while its crawler is killed now and then. Every other shop has frozen dates.
In a cluster, one node does not see some of the products.

After a complete round the table equals the shop; after an incomplete one, no live item is deleted. A round without a fault is
complete. DOLOMEDES_SEEDS and DOLOMEDES_CLUSTER_SEEDS set the number of shops.
"""

import json
import os
import random
import threading
import zlib
from dataclasses import replace

import pytest

from api.harness import three_nodes
from complete.notices import prose
from kit import NOT_FOUND, Response, Site, dolomedes, html, json_response, redirect
from render.harness import LOCAL, QUICK, json_lines
from tables.harness import FIELDS, HITS, PAGED, Postgres, Spider, page_number, prices

ROUNDS = 30
# Its three hosts share their keys.
ONE_SHOP = ["--scope=domain", "--breaker-cooldown=100ms"]
STYLES = ["numbered", "carried", "next links", "details", "cursor", "files", "headers"]
FROZEN_DATES = ["Thu, 01 Jan 1970 00:00:01 GMT", "Fri, 01 Jan 2277 00:00:00 GMT"]
OUTAGES = [Response(status=500), Response(status=403), html("<h1>Back soon</h1>"), json_response({"error": "busy"}), redirect("/sorry")]
EDITS = ["TRUNCATE items_product", "DROP TABLE items_product", "UPDATE items_product SET price = 0 WHERE id < 9", "DELETE FROM items_product WHERE id > 9"]
MARKUP = {"id": {"css": "i", "type": "number"}, "price": {"css": "b", "type": "number"}}


class Shop:
    def __init__(self, seed):
        self.chance = random.Random(seed)
        self.style = STYLES[seed % len(STYLES)]
        self.frozen_date = FROZEN_DATES[seed // 2 % 2] if seed % 2 else None
        self.size = self.chance.randrange(3, 7)
        self.prices = dict.fromkeys(range(18), 5)
        self.sections = [list(range(first, 18, 3)) for first in range(3)]
        self.edition, self.files = 0, {}
        self.broken, self.redesign = {}, None
        self.requests_left, self.is_due = -1, threading.Event()
        self.night, self.liar, self.hidden = None, None, []
        self.site = Site({"/robots.txt": self.robots, "/sorry": html("Sorry")}, default=self.answer)

    def robots(self, _):
        return Response("User-agent: *\nDisallow: /p/") if self.night == "robots" else NOT_FOUND

    def rules(self):
        start = [self.site.url(f"/c{number}", f"h{number}.shop.test") for number in range(3)]
        follow = {"url": "/p/{{ id }}", "rule": "product"}
        entries = {"name": "list", "each": HITS["each"], "fields": FIELDS, "emit": False, "paginate": {"param": "page"}}
        detail = {"name": "product", "fields": MARKUP, "key": ["id"], "expect": {"page": {"css": "li"}}}
        carried = {**detail, "fields": {**MARKUP, "price": {"template": "{{ carried.price }}", "type": "number"}}}
        return start, *{
            "numbered": [PAGED],
            "headers": [{**HITS, "paginate": {"link": "next"}}],
            "cursor": [{**HITS, "follow": {"json": "$.next", "param": "page"}}],
            "next links": [{**HITS, "each": {"css": "li.hits"}, "fields": MARKUP, "follow": {"css": "a"}}],
            "details": [{**entries, "follow": follow}, detail],
            "carried": [{**entries, "follow": {**follow, "carry": ["price"]}}, carried],
            "files": [{"name": "front", "follow": {"css": "a", "rule": "product"}}, HITS],
        }[self.style]

    def change(self):
        chance = self.chance
        self.edition += 1
        for _ in range(chance.randrange(4)):
            product, section = chance.randrange(30), chance.choice(self.sections)
            if product in self.prices and len(self.prices) > 14 and chance.random() < 0.8:
                del self.prices[product]
                self.sections = [[it for it in section if it != product] for section in self.sections]
            elif product not in section:
                self.prices.setdefault(product, 7)
                section.insert(chance.randrange(len(section) + 1), product)
        source, target = chance.sample(self.sections, 2)
        if len(source) > 3 and source[0] not in target:
            target.append(source.pop(0))
        chance.shuffle(chance.choice(self.sections))
        for product in chance.sample(sorted(self.prices), 3):
            self.prices[product] = chance.randrange(1, 9)
        if chance.random() < 0.8:
            self.broken, self.redesign = {}, None
        if chance.random() < 0.3:
            self.broken[f"/c{chance.randrange(3)}", chance.randrange(1, 4)] = chance.choice(OUTAGES)
            self.broken[f"/p/{chance.randrange(30)}", 1] = chance.choice(OUTAGES)
        elif chance.random() < 0.15:
            self.redesign = chance.choice(["hits", "id", "price"])
        nights = ["404", "404 of products", "robots", "notice", "ties"]
        self.night = chance.choice(nights) if chance.random() < 0.2 and not self.night else None
        self.hidden = chance.sample(sorted(self.prices), 2) if self.liar and chance.random() < 0.3 else []

    def answer(self, request):
        self.requests_left -= 1
        if self.requests_left == 0:
            self.is_due.set()
        is_product = request.path.startswith("/p/")
        if self.night == "404" or self.night == "404 of products" and is_product:
            return NOT_FOUND
        if self.night == "notice":
            return html(prose(self.edition))
        hidden = self.hidden if self.hidden and self.liar.has_sent(request) else []
        response = self.broken.get((request.path, page_number(request))) or self.page(request.path, page_number(request), hidden)
        if response.status != 200:
            return response
        for old in {"hits": ["hits"], "id": ['"id', "<i"], "price": ['"price', "<b>"]}.get(self.redesign, []):
            response = replace(response, body=response.body.replace(old, old[0] + "x" + old[1:]))
        headers = {"ETag": f'"{zlib.crc32(response.body.encode())}"'}
        if self.frozen_date:
            # As from nginx, so a new price of the same length has the old tag.
            headers = {"ETag": f'"1-{len(response.body)}"', "Last-Modified": self.frozen_date}
        if request.headers["If-None-Match"] == headers["ETag"]:
            return Response(status=304)
        return replace(response, headers=response.headers | headers)

    def page(self, path, number, hidden):
        if path.startswith("/p/"):
            return html(self.card(int(path[3:]))) if int(path[3:]) in self.prices.keys() - hidden else NOT_FOUND
        if path in self.files:
            return self.files[path]
        section = self.sections[int(path[2])]
        if self.style == "files":
            name = f"{path}/{zlib.crc32(self.hits(section).body.encode())}"
            self.files[name] = self.hits(section)
            return html(f"<nav><a href={name}>Data</a></nav>")
        shown = section[(number - 1) * self.size : number * self.size]
        if self.night == "ties" and number == 2 and len(shown) > 1:
            shown[0] = section[self.size - 1]
        shown = [it for it in shown if it not in hidden] or shown
        following = number + 1 if number * self.size < len(section) else None
        if self.style == "next links":
            return html(f"<ul>{''.join(map(self.card, shown))}</ul>" + (f"<a href='?page={following}'>Next</a>" if following else ""))
        if self.style == "headers":
            return replace(self.hits(shown), headers={"Link": f"<?page={following}>; rel=next"} if following else {})
        return self.hits(shown, following)

    def card(self, product):
        return f"<li class=hits><i>{product}</i> <b>{self.prices[product]}</b></li>"

    def hits(self, products, following=None):
        return json_response({"hits": [{"id": it, "price": self.prices[it]} for it in products], "next": following})

    def arm(self):
        """Sets `is_due` at one of the next requests."""
        self.is_due.clear()
        self.requests_left = self.chance.randrange(1, 12)

    def check(self, before, table, shortfalls):
        context = f"{self.style}, round {self.edition}: {self.sections} {self.broken} {self.redesign} {self.night} {self.hidden} {shortfalls}"
        if shortfalls:
            assert self.broken or self.redesign or self.night or self.hidden, context
            assert not before.keys() & self.prices.keys() - table.keys(), context
        else:
            # Nothing shows that a listing without a total has left out a product that is new.
            unseen = self.prices.keys() - before.keys() - table.keys() if self.night == "ties" or self.hidden else set()
            assert table == {it: price for it, price in self.prices.items() if it not in unseen}, context
        return table


@pytest.mark.parametrize("seed", range(int(os.environ.get("DOLOMEDES_SEEDS", len(STYLES)))))
def test_one_machine(seed):
    shop, table = Shop(seed), {}
    spider = Spider(*shop.rules(), options=[*ONE_SHOP, *["--only-changes"] * (seed % 5 != 4)])
    for _ in range(ROUNDS):
        if table and shop.chance.random() < 0.2:
            shop.arm()
            child = spider.start("--refresh")
            while child.is_running() and not shop.is_due.wait(0.01):
                pass
            child.kill()
            if shop.chance.random() < 0.3:
                # The rest of the round sees another shop. It has no right result, but must leave nothing wrong behind.
                shop.change()
                spider.round()
                table = spider.table()
        spider.round()
        table = shop.check(table, spider.table(), spider.shortfalls)
        shop.change()


class Owner:
    """Truncates, edits and restores the database, and restores the other `sides` too."""

    def __init__(self, seed, *sides):
        self.chance, self.sides, self.backups = random.Random(seed), sides, []

    def meddle(self):
        draw = self.chance.random()
        if draw < 0.2:
            self.backups.append(self.chance.choice(self.sides).backup())
        elif draw < 0.4 and self.backups:
            self.chance.choice(self.backups)()
        elif draw < 0.7:
            self.sides[0].sql(self.chance.choice(EDITS))


@pytest.mark.parametrize("seed", range(int(os.environ.get("DOLOMEDES_SEEDS", 2))))
def test_postgres_heals(seed):
    shop, database = Shop(seed), Postgres()
    spider = Spider(*shop.rules(), options=[*ONE_SHOP, "--only-changes", "--sink", f"{database.url}?only=items"])
    owner = Owner(seed, database, spider)
    for _ in range(ROUNDS // 2):
        if not spider.round() and shop.night != "ties":
            assert database.table() == shop.prices
        assert database.table() == spider.table()
        owner.meddle()
        shop.change()


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(int(os.environ.get("DOLOMEDES_CLUSTER_SEEDS", 1))))
def test_three_nodes_with_shards_and_postgres(seed):
    shop, nodes, database, table = Shop(seed), three_nodes(), Postgres(), {}
    shop.liar = nodes[1]
    owner = Owner(seed, database)

    def run(*command):
        return dolomedes("job", *command, "--data-dir", nodes[0].data).finish().stdout

    options = ["--shards", "3", "--sink", f"{database.url}?only=items", "--max-attempts", "1", *["--only-changes"] * (seed % 5 != 4)]
    run("submit", "--name", "a", "--rules", Spider(*shop.rules()).file, *ONE_SHOP, *options, *LOCAL, *QUICK)
    for number in range(ROUNDS if "DOLOMEDES_CLUSTER_SEEDS" in os.environ else 10):
        if number:
            owner.meddle()
            shop.change()
            shop.arm()
            run("refresh", "a")
        if number % 8 == 4:
            shop.is_due.wait(2)
            victim = shop.chance.choice(nodes)
            victim.kill()
            victim.start()
        shortfalls = json.loads(run("wait", "a", "--json"))["shortfalls"]
        table = shop.check(table, database.table(), shortfalls)
    assert prices(json_lines(run("items", "a"))).keys() == table.keys()
