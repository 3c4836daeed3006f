"""`--extract` gives one row for each product of a shop, wherever a crawl can be started."""

import asyncio
import csv
import json

from mcp import Client

import dolomedes as package
from api.harness import serve, three_nodes
from api.mcp_tools import use
from kit import NOT_FOUND, Site, html, links, output_of
from render.harness import LOCAL, QUICK, json_lines
from tables.harness import Postgres
from tasks.harness import Folder


class Shop(Site):
    """Each product is at two URLs, above a carousel of others. Over a hundred pages without a product come last."""

    def __init__(self, count=12, guides=0):
        self.prices, self.regular, self.guides = {number: 10.5 + number for number in range(count)}, {}, guides
        super().__init__(default=self.answer)

    def declared(self, number):
        offer = {"price": self.regular.get(number, self.prices[number]), "priceCurrency": "EUR"}
        product = {"@type": "Product", "name": f"Pump {number}", "sku": f"{number:04}", "image": "/a.png", "offers": offer}
        return f"<script type=application/ld+json>{json.dumps(product)}</script>"

    def cards(self, numbers, query=""):
        card = "<li class=card><h3><a href=/p/{0}{1}>Pump {0}</a></h3><b class=price>€{2:.2f}</b>{3}"
        return "<ul>" + "".join(card.format(it, query, self.prices[it], self.declared(it)) for it in numbers) + "</ul>"

    def answer(self, request):
        section, _, name = request.path[1:].partition("/")
        if request.path == "/":
            return html(f"<h1>Pumps</h1>{self.cards(self.prices)}{links('/sale')}")
        if section == "sale":
            return html(f"<h1>Sale</h1>{self.cards(list(self.prices)[:3], '?from=sale')}{links(*(f'/guide/{it}' for it in range(self.guides)))}")
        if section == "guide":
            return html(f"<h1>Guide {name}</h1><p>Delivery of part {name} costs €5.", f"Guide {name}")
        if section != "p" or int(name) not in self.prices:
            return NOT_FOUND
        number = int(name)
        former = f"<del>€{self.regular[number]}</del>" if number in self.regular else ""
        others = self.cards([it for it in self.prices if it != number][:4])
        body = f"<div><h1>Pump {number}</h1><p class=price>{former} €{self.prices[number]:.2f}</div>{others}"
        return html(body, f"Pump {number} | Shop", head=f"<link rel=canonical href=/p/{number}>{self.declared(number)}")

    def check(self, rows):
        assert sorted((row["sku"], float(row["price"])) for row in rows) == [(f"{it:04}", price) for it, price in self.prices.items()]


def test_rounds_keep_the_table_right_without_a_false_alarm():
    shop, folder = Shop(60, guides=110), Folder()

    def night():
        child = folder.fetch("crawl", shop.url(), "--name", "shop", "--extract", "product", "--save", "shop.csv", "--refresh", "--strict")
        assert "warning" not in child.stderr, child.stderr
        with open(folder.path / "shop.csv", encoding="utf-8-sig") as file:
            shop.check(csv.DictReader(file))

    shop.regular = dict.fromkeys(range(20), 99)
    night()
    shop.regular.clear()
    shop.prices[30] = 3
    del shop.prices[40]
    night()
    changes = folder.run("changes", "shop").stdout
    assert "40.5" in changes and "/p/40" in changes, changes


def test_a_run_without_an_item_names_the_next_step():
    shop, folder = Shop(), Folder()
    assert "rules init" in folder.fetch("scrape", shop.url(), "--extract", "product", "--strict", code=3).stderr
    stderr = folder.fetch("crawl", shop.url(), "--extract", "recipe", "--strict", code=3).stderr
    assert "no recipe has been found" in stderr and "rules init" in stderr, stderr
    stderr = folder.fetch("crawl", shop.url(), "--extract", "job", "--rules-text", "rules: []", code=2).stderr
    assert "extract: job" in stderr, stderr


def test_a_job_fills_postgres():
    shop, database, node = Shop(), Postgres(), three_nodes()[0]
    sink = ["--sink", f"{database.url}?only=items"]
    output_of("job", "submit", "--name", "shop", "--seed", shop.url(), "--extract", "product", "--wait", "--strict", *sink, *LOCAL, *QUICK, *node.target())
    shop.check(line["data"] for line in json_lines(output_of("job", "items", "shop", *node.target())))
    shop.check(database.rows("SELECT sku, price FROM items_product"))


def test_python_the_api_and_mcp():
    shop, server, options = Shop(), serve(), {"allow_net": "127.0.0.0/8", "delay": 0}
    page = shop.url("/p/2")
    assert json.loads(Folder().fetch("scrape", page, "--extract", "auto").stdout)["data"]["kind"] == "product"
    assert package.scrape(page, extract="product", **options).items[0].data["price"] == 12.5
    shop.check(item.data for item in package.crawl(shop.url(), extract="product", out=Folder().path / "out", data_dir=Folder().path, **options))
    shop.check(item.data for item in package.Cluster(server.url).submit("shop", shop.url(), extract="product"))

    async def run():
        async with Client(f"{server.url}/mcp") as client:
            assert (await use(client, "scrape", url=page, extract="product"))["item"]["price"] == 12.5
            assert (await use(client, "scrape", url=shop.url(), extract="product"))["warning"]
            job = (await use(client, "start_job", urls=[shop.url()], extract="product"))["job"]
            assert (await use(client, "job_status", job=job, wait_seconds=50))["complete"]
            shop.check(item["data"] for item in (await use(client, "job_results", job=job))["items"])

    asyncio.run(run())


def test_the_other_forms_of_a_product_are_fetched_only_with_assets():
    others = {"/big.JPG": "", "/p/1/feed": "application/rss+xml", "/p/1.json": "application/json"}
    head = "".join(f"<link rel=alternate type={kind} href={path}>" for path, kind in others.items() if kind)
    head += f"<link rel=alternate hreflang=de href=/de/1>{Shop().declared(1)}"
    front = html(links("/p/1"), head="<link rel=alternate type=application/rss+xml href=/feed>")
    for options, count in [((), 0), (("--assets",), 1)]:
        site = Site({"/": front, "/p/1": html(f"<h1>Pump 1</h1>{links('/big.JPG')}", "Pump 1", head=head)})
        Folder().fetch("crawl", site.url(), "--extract", "product", *options, code=None)
        assert [len(site.requests(path)) for path in [*others, "/feed", "/de/1"]] == [count] * 3 + [1, 1]
