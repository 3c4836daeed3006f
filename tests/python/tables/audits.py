"""A site that fails its audit keeps its last good rows, while the other sites go on."""

import csv
import json
import time

import pytest

from kit import Child, Gate, Response, binary, contains, dolomedes, equal, html, wait_for
from render.harness import LOCAL, json_lines
from tables.harness import Postgres
from tables.market import FIELDS, InCluster, Market, OnLaptop, Shop

USERS = pytest.mark.parametrize("kind", [OnLaptop, InCluster])


def three_shops(**options):
    shops = [Shop("oak", 12, **options), Shop("elm", 20, **options), Shop("ash", 4, **options)]
    return Market(*shops), *shops


@pytest.mark.parametrize(
    ("kind", "flags"), [(OnLaptop, []), (InCluster, ["--only-changes", "--shards", 2]), (OnLaptop, ["--only-changes", "--keep", 1])]
)
def test_a_redesign_holds_only_its_shop_until_the_rules_are_repaired(kind, flags):
    market, oak, elm, _ = three_shops(has_etags=True)
    database = Postgres()
    user = kind(market, "--sink", database.url, *flags)
    user.night()
    good = oak.table()

    def in_database(name):
        rows = database.rows(f"SELECT sku, name, price FROM items_product WHERE _site = '{market.site(name)}'")
        return {row["sku"]: (row["name"], row["price"]) for row in rows}

    oak.classes["price"], oak.prices["S1"] = "amount", 5
    del oak.prices["S2"]
    for price in 1, 2, 3:
        elm.prices["S1"] = price
        equal((user.night(code=3), user.kinds()), ({"oak": "held"}, ["field_empty"]))
        equal(user.tables(), user.truth() | {"oak": good})
        equal((in_database("oak"), in_database("elm")), (good, elm.table()))
    equal([change["data"]["name"] for change in user.changes()], ["elm S1"])
    equal({name: (site["state"], site["rows"]) for name, site in user.sites().items()}, {"oak": ("held", 12), "elm": ("published", 20), "ash": ("published", 4)})
    contains(user("sites", "--show", market.site("oak")).stdout, "price: 100 -> null", but_not=["elm"])

    user.edit(fields=FIELDS | {"price": {"css": ".price, .amount", "type": "number"}})
    equal((user.night(), user.tables(), in_database("oak")), ({}, user.truth(), oak.table()))
    equal(sorted((change["change"], change["fields"]) for change in user.changes()), [("changed", {"price": {"old": 107, "new": 5}}), ("gone", {})])


@pytest.mark.parametrize("has_pages", [True, False])
def test_two_redesigned_shops_of_three_are_repaired(has_pages):
    shops = [Shop(name, 12 if has_pages else 210, has_pages) for name in ("oak", "elm", "ash")]
    market = Market(*shops)
    user = OnLaptop(market)
    user.night()
    shops[0].classes["price"], shops[2].classes["price"] = "amount", "cost"
    equal(user.night(code=3), {"oak": "held", "ash": "held"})

    repaired = user.rules.with_name("repaired.yaml")
    dolomedes("rules", "repair", user.rules, user.home / "shops", "--write", repaired, "--delay", 0, *LOCAL).finish()
    repaired.replace(user.rules)
    for shop in shops:
        shop.prices["S1"] = 5
    equal((user.night(), user.tables()), ({}, user.truth()))


@USERS
def test_a_clearance_is_published_once_it_is_accepted(kind):
    market, oak, elm, _ = three_shops()
    user = kind(market)
    user.night()
    before = user.truth()

    oak.prices, elm.left = {"S0": 1, "S1": 2}, 3
    equal((user.night(code=3), user.tables()), ({"oak": "held", "elm": "held"}, before))
    contains(user("sites", "--accept", market.site("ash"), code=1).stderr, "is not held")

    market.log.clear()
    user("sites", "--accept", market.url("/", "oak.test"))
    user.publish_accepted(code=3)
    equal((user.tables(), market.log), (before | {"oak": oak.table()}, []))


def test_the_api_and_the_gauge_show_a_hold():
    market, oak, *_ = three_shops()
    user = InCluster(market)
    user.night()
    node, before = user.cluster.nodes[0], user.truth()

    oak.factor = 100
    equal((user.night(code=3), user.kinds()), ({"oak": "held"}, ["values_implausible"]))
    equal([site["state"] for site in json.loads(node.call("GET", "/v1/jobs/shops/sites").text)["sites"]], ["published", "published", "held"])
    equal(max(item["data"]["price"] for item in json_lines(node.call("GET", "/v1/jobs/shops/current").text)), max(price for _, price in before["elm"].values()))
    contains(user.cluster("job", "list").stdout, "incomplete")
    ages = lambda: [line.split()[-1] for line in node.call("GET", "/metrics").text.splitlines() if line.startswith("crawler_site_held_seconds")]  # noqa: E731
    wait_for("the gauge", lambda: any(map(float, ages())))

    node.call("POST", "/v1/jobs/shops/sites/accept", {"sites": [market.site("oak")]})
    user.publish_accepted()
    equal(user.tables()["oak"]["S0"], ("oak S0", 10_000))


@pytest.mark.parametrize("failure", [html("<h1>Back soon</h1>"), Response(status=500), Response(status=404)])
def test_fresh_keeps_the_table_through_an_outage_and_drops_what_is_gone(failure):
    market, oak, elm, _ = three_shops()
    database = Postgres()
    user = OnLaptop(market, "--save", "shops.csv", "--sink", database.url, again="--fresh")
    user.night()
    good = oak.table()

    def counts():
        with open(user.home / "shops.csv", encoding="utf-8-sig") as file:
            saved = [row["_site"] for row in csv.DictReader(file)]
        return [saved.count(market.site(name)) for name in ("oak", "elm")], int(database.sql("SELECT count(*) FROM items_product"))

    oak.failing, elm.prices["S1"] = lambda _: failure, 1
    for _ in range(2):
        equal(list(user.night(code=3)), ["oak"])
        equal((user.tables(), counts()), (user.truth() | {"oak": good}, ([12, 20], 36)))

    oak.repair()
    del oak.prices["S3"], elm.prices["S3"]
    equal((user.night(), user.tables(), counts()), ({}, user.truth(), ([11, 19], 34)))
    assert not (user.home / "shops/published/earlier.jsonl").exists()


def test_fresh_keeps_the_sites_whose_seeds_have_stayed():
    market, oak, *_ = three_shops()
    user = OnLaptop(market, again="--fresh")
    user.night("--max-pages", 500)
    market.shops = {"fir": Shop("fir", 5), "elm": market.shops["elm"], "oak": oak}
    oak.left = 2
    equal((user.night("--max-pages", 600, code=3), user.tables()), ({"oak": "held"}, user.truth()))


def test_fresh_with_other_rules_starts_over():
    market, *_ = three_shops()
    user = OnLaptop(market, again="--fresh")
    user.night()
    user.edit(when="sku == 'S1'")
    equal((user.night(), [list(table) for table in user.tables().values()]), ({}, [["S1"]] * 3))


@pytest.mark.parametrize("edit", [{"fields": FIELDS | {"name": {"css": "i.name"}}}, {"expect": {"filled": {"price": 0.5}}}, {}])
def test_fresh_keeps_the_table_if_the_rules_give_the_same_rows(edit):
    market, oak, *_ = three_shops()
    user = OnLaptop(market, again="--fresh")
    user.night()
    user.edit(**edit)
    user.rules.write_text(user.rules.read_text() + "\n# A comment\n")
    oak.left = 2
    equal((user.night(code=3), user.tables()), ({"oak": "held"}, user.truth()))


@pytest.mark.parametrize("again", ["--refresh", "--fresh"])
def test_the_rows_of_a_site_that_is_down_grow_older(again):
    market, oak, *_ = three_shops()
    user = OnLaptop(market, again=again)
    user.night()
    before, second = user.sites(), int(time.time())
    wait_for("the next second", lambda: int(time.time()) > second)
    oak.failing = lambda _: Response(status=500)
    user.night(code=3)
    equal({name for name, site in user.sites().items() if site["published_at"] == before[name]["published_at"]}, {"oak"})


def test_only_a_first_round_shows_its_rows_as_they_arrive():
    market, oak, *_ = three_shops()
    user = OnLaptop(market)
    for is_first in True, False:
        before, gate = user.truth(), Gate(Response(status=500))
        oak.prices["S0"] += 1
        market.routes["/p/S11"] = gate
        crawl = user.start()
        gate.wait(2)
        wait_for("the lines", lambda: f'"price":{oak.prices["S0"]}}}' in (user.home / "shops/items.jsonl").read_text())
        crawl.kill()
        done = user("items", "--strict", code=3 if is_first else 0)
        assert len(done.stdout.splitlines()) > 10
        assert is_first or user.tables() == before
        del market.routes["/p/S11"]
        equal((user.night(), user.tables()), ({}, user.truth()))


@pytest.mark.parametrize("change", [{"name": "offer"}, {"key": ["name"]}, {"key": None}])
def test_a_row_keeps_its_identity_under_new_rules(change):
    market, oak, *_ = three_shops()
    user = OnLaptop(market)
    user.night()
    user.edit(**change)
    oak.prices["S1"] = 5
    equal((user.night(), user.tables()), ({}, user.truth()))
    changes = user.changes()
    equal(({change["change"] for change in changes}, len({change["previous_id"] for change in changes})), ({"changed"}, 36))
    equal([change["fields"] for change in changes if change["fields"]], [{"price": {"old": 107, "new": 5}}])


@pytest.mark.parametrize("has_pages", [True, False])
def test_a_shop_that_loses_its_keys_is_held(has_pages):
    market, oak, *_ = three_shops(has_pages=has_pages)
    user = OnLaptop(market)
    user.night()
    before = user.truth()
    oak.classes["sku"], oak.prices["N"] = "code", 1
    for _ in range(2):
        equal((user.night(code=3), user.tables()), ({"oak": "held"}, before))
    oak.repair()
    equal((user.night(), user.tables()), ({}, user.truth()))


@pytest.mark.parametrize("again", ["--refresh", "--fresh"])
@pytest.mark.parametrize("has_pages", [True, False])
def test_a_notice_on_every_page_does_not_empty_a_small_shop(has_pages, again):
    market, *_, ash = three_shops(has_pages=has_pages)
    user = OnLaptop(market, again=again)
    user.night()
    ash.failing = lambda _: html("<h1>Back soon</h1>")
    equal((list(user.night(code=3)), user.tables()), (["ash"], user.truth()))


def test_a_page_that_fails_does_not_publish_what_it_gave_during_a_hold():
    market, oak, *_ = three_shops()
    user = OnLaptop(market)
    user.night()
    oak.factor = 100
    user.night(code=3)
    oak.repair()
    oak.failing = lambda path: Response(status=500) if path == "/p/S3" else None
    equal((user.night(code=3), user.tables()), ({"oak": "held"}, user.truth()))
    oak.repair()
    equal((user.night(), user.tables()), ({}, user.truth()))


def test_a_failing_page_that_has_lost_its_link_is_told_with_its_site():
    market, oak, *_ = three_shops()
    user = OnLaptop(market)
    user.night()
    before = user.truth()
    del oak.prices["S3"]
    oak.failing = lambda path: Response(status=500) if path == "/p/S3" else None
    equal((user.night(code=3), user.tables()), ({"oak": "incomplete"}, before))


def test_a_failed_listing_keeps_no_row_of_another_shop():
    market, oak, elm, _ = three_shops(has_pages=False)
    user = OnLaptop(market)
    user.night()
    oak.failing = lambda _: Response(status=500)
    del elm.prices["S3"]
    equal((user.night(code=3), user.kinds(), user.tables()), ({"oak": "incomplete"}, ["status_500"], user.truth()))


def test_a_sale_and_a_sold_out_range_pass():
    market, oak, *_ = three_shops()
    user = OnLaptop(market)
    user.edit(fields=FIELDS | {"was": {"css": "del"}, "availability": {"css": "u"}}, expect={"filled": {"was": 0}})
    usual = oak.product
    on_sale = lambda sku: usual(sku).replace("</p>", "</p><del>999</del><u>InStock</u>")  # noqa: E731
    sold_out = lambda sku: on_sale(sku).replace("class=price", "").replace("InStock", "OutOfStock")  # noqa: E731
    for oak.product, oak.factor in (on_sale, 1), (on_sale, 0.25), (sold_out, 1), (on_sale, 1):
        equal(user.night(), {})


def test_a_first_sale_at_one_price_passes_and_so_does_its_end():
    market, oak, *_ = three_shops()
    user = OnLaptop(market)
    user.edit(fields=FIELDS | {"was": {"css": "del"}})
    market.shops["elm"].product = lambda sku, usual=market.shops["elm"].product: usual(sku).replace("</p>", "</p><del>1</del>")
    usual, prices = oak.product, oak.prices
    on_sale = lambda sku: usual(sku).replace("</p>", f"</p><del>{prices[sku]}</del>")  # noqa: E731
    for oak.product, oak.prices in (usual, prices), (on_sale, dict.fromkeys(prices, 50)), (usual, prices):
        equal((user.night(), user.tables()), ({}, user.truth()))

    oak.prices = dict.fromkeys(prices, 5)
    equal((user.night(code=3), user.kinds()), ({"oak": "held"}, ["values_implausible"]))


def test_a_small_shop_that_loses_nearly_all_is_held():
    shop = Shop("oak", 8)
    user = OnLaptop(Market(shop))
    user.night()
    shop.left = 1
    equal((user.night(code=3), user.tables()), ({"oak": "held"}, user.truth()))


def test_a_damaged_publication_names_its_remedy():
    market, *_ = three_shops()
    user = OnLaptop(market)
    user.night()
    (user.home / "shops/published/sites.jsonl").write_text("{")
    contains(user("items", code=1).stderr, "sites.jsonl", "remove it")
    user.again = "--fresh"
    equal((user.night(), user.tables()), ({}, user.truth()))


@pytest.mark.parametrize(
    ("variable", "flags", "code"), [("", [], 3), ("0", [], 3), ("1", [], 0), ("", ["--allow-incomplete"], 0), ("1", ["--allow-incomplete", "--strict"], 3)]
)
def test_an_incomplete_run_exits_with_3(variable, flags, code):
    market, oak, *_ = three_shops()
    oak.failing = lambda path: Response(status=500) if path == "/p/S1" else None
    user = OnLaptop(market)
    for command in ["crawl"], ["map"], ["download", "-o", "copy"]:
        arguments = [*command, market.seeds()[0], *user.flags, *flags]
        Child(binary(), *arguments, cwd=user.home, environment={"DOLOMEDES_ALLOW_INCOMPLETE": variable}).finish(code)


@USERS
def test_a_budget_is_no_failure_until_the_site_outgrows_it(kind):
    shop = Shop("oak", 30)
    user = kind(Market(shop), "--max-pages", 20)
    equal((user.night(), user.kinds()), ({}, ["budget_reached"]))
    equal((user.night(), user.kinds()), ({}, ["budget_reached"]))

    shop = Shop("oak", 10)
    user = kind(Market(shop), "--max-pages", 20)
    user.night()
    shop.prices |= {f"N{number}": 100 for number in range(20)}
    user.night(code=3)
    contains(json.dumps(user.verdict), "budget_outgrown")


@pytest.mark.parametrize(("count", "unread"), [(3, ["S2"]), (4, ["S1", "S2", "S3"]), (12, [f"S{number}" for number in range(2, 12)])])
def test_a_shop_that_was_read_in_part_is_not_too_small_to_be_held(count, unread):
    oak = Shop("oak", count)
    user = OnLaptop(Market(oak, Shop("elm", 12)))
    oak.failing = lambda path: Response(status=500) if path[3:] in unread else None
    user.night(code=3)
    known = user.tables()["oak"]
    equal(len(known), count - len(unread))

    oak.repair()
    oak.left = 0
    for _ in range(2):
        equal((user.night(code=3), user.tables()["oak"]), ({"oak": "held"}, known))
    oak.repair()
    equal((user.night(), user.tables()), ({}, user.truth()))


@pytest.mark.parametrize(("blank", "status"), [(["S0"], 500), (["S0", "S5", "S9"], 503), (["S3"], 403)])
def test_a_notice_on_some_pages_deletes_nothing_while_the_others_fail(blank, status):
    oak = Shop("oak", 17)
    user = OnLaptop(Market(oak), "--only-changes")
    user.night()

    oak.failing = lambda path: html("<h1>Back soon</h1>") if path == "/" or path[3:] in blank else Response(status=status)
    user.night(code=3)
    equal(user.tables(), user.truth())

    # After the outage, the same answer does delete a product that has lost its link.
    del oak.prices[blank[0]]
    oak.failing = lambda path: html("<h1>No longer sold</h1>") if path[3:] == blank[0] else None
    equal((user.night(), user.tables()), ({}, user.truth()))


def carry_prices(user, **fields):
    """The rules of a shop whose front page has the prices, and is the only way to its products."""
    entry = {"name": "entry", "each": {"css": "li"}, "emit": False, "fields": {"listed": FIELDS["price"]}, "follow": [{"css": "a", "rule": "product", "carry": ["listed"]}]}
    product = {"name": "product", "key": ["sku"], "fields": {"sku": FIELDS["sku"], "name": FIELDS["name"]} | (fields or {"price": {"carried": "listed"}})}
    user.rules.write_text(json.dumps({"follow-only": True, "rules": [entry | {"match": {"url": "/$"}}, product | {"match": {"url": "/p/"}}]}))


class ListedShop(Shop):
    def body(self, path):
        entries = (f"<li><a href=/p/{sku}>{sku}</a><p class={self.classes['price']}>{price}</p>" for sku, price in self.prices.items())
        return "".join(entries) if path == "/" else super().body(path)


@pytest.mark.parametrize(("kind", "failing", "older"), [(OnLaptop, "/", {"oak"}), (InCluster, "/", {"oak"}), (OnLaptop, "/p/S1", set())])
def test_the_rows_behind_a_listing_that_is_down_grow_older(kind, failing, older):
    oak = ListedShop("oak", 12)
    user = kind(Market(oak, ListedShop("elm", 12)))
    carry_prices(user)
    user.night()
    oak.failing = lambda path: path == failing and Response(status=500)
    for _ in range(2):
        before, second = user.sites(), int(time.time())
        wait_for("the next second", lambda second=second: int(time.time()) > second)
        user.night(code=3)
        equal({name for name, site in user.sites().items() if site["published_at"] == before[name]["published_at"]}, older)


@pytest.mark.parametrize("fields", [{}, {"price": {"template": "{{ carried.listed }}"}}, {"shown": FIELDS["price"] | {"emit": False}, "price": {"template": "{{ shown }}"}}])
def test_a_repair_tells_of_a_lost_field_that_it_cannot_check(fields):
    oak = ListedShop("oak", 12)
    user = OnLaptop(Market(oak))
    carry_prices(user, **fields)
    user.night()
    repair = ["rules", "repair", user.rules, user.home / "shops", "--delay", 0, *LOCAL]
    contains(dolomedes(*repair).finish().stderr, "nothing to repair")

    oak.classes["price"] = "amount"
    equal(user.night(code=3), {"oak": "held"})
    contains(dolomedes(*repair).finish(1).stderr, "`price`: not repaired")


@pytest.mark.parametrize(("status", "runs"), [(404, 1), (410, 1), (404, 2)])
def test_the_end_of_a_listing_is_no_sign_of_an_earlier_round(status, runs):
    oak = Shop("oak", 12, has_pages=False)
    oak.answer = lambda request: Response(status=status) if request.query else Shop.answer(oak, request)
    user = OnLaptop(Market(oak), "--only-changes", again="--fresh")
    user.edit(paginate={"param": "page"})
    for _ in range(runs):
        user.night()
    contains(user("changes").stderr, "nothing to compare yet")
