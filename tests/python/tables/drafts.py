"""A draft gives a right table without an edit, and its nights stay right or say why not."""

import json

import pytest

from kit import NOT_FOUND, Response, Site, contains, dolomedes, html, json_response, links, redirect, write_file
from render.harness import LOCAL, Crawl, json_lines
from tables.harness import HITS, Spider

COUNT = 12
PRODUCT = {"name": "product", "match": {"url": "/p/"}, "key": ["id"], "fields": {"id": {"css": "i"}, "price": {"css": "b"}}}


def tiles(numbers):
    return "".join(f'<div class=tile><a href="/shop/desk_{n}/">Desk {n}</a><p class=price>£{20 + n}.50</p></div>' for n in numbers)


def barcode(number):
    return f"{'00' if number % 2 else '50'}719237228{number:02}"


def desk(number, box="buy", price="price"):
    """The last one has no price, and shows those of two others."""
    own = "" if number == COUNT - 1 else f"<p class={price}>{'<del>£99.00</del>' * (number == 5)} £{20 + number}.50</p>"
    path = f"/shop/desk_{number}/"
    others = tiles([1, 2]).replace("class=price", f"class={price}") * (not own)
    return html(f"{links('/', '/shop/aisle/1/', f'{path}reviews/', f'/login?next={path}')}<div class={box}><h1>Desk {number}</h1>{own}<dl><dt>EAN<dd>{barcode(number)}</dl></div>{others}")


def shop():
    def aisle(request):
        first = 6 * ("page=2" in request.query)
        pager = "" if first else "<a rel=next href=?page=2>More</a>"
        return html(f"<h1>Desks</h1>{links('?sort=price', '?colour=oak')}{tiles(range(first, first + 6))}{pager}")

    site = Site({"/": html("<h1>Shop</h1>" + links("/shop/aisle/1/")), "/shop/aisle/1/": aisle, "/login": html("<h1>Log in</h1>")})
    for number in range(COUNT):
        site.routes |= {f"/shop/desk_{number}/": desk(number), f"/shop/desk_{number}/reviews/": html(f"<h1>Reviews</h1>{tiles([number])}")}
    return site


def table(crawl):
    items = json_lines(dolomedes("items", crawl.out).finish().stdout)
    return sorted(((it["data"]["name"], it["data"]["price"], it["data"]["ean"]) for it in items), key=lambda row: row[2][-2:])


def test_a_draft_is_a_whole_spider():
    site = shop()
    examples = ["--example=name=Desk 0", "--example=price=20.5", f"--example=ean={barcode(0)}"]
    file = write_file("shop.yaml", dolomedes("rules", "init", site.url("/shop/desk_0/"), *examples, *LOCAL, "--delay", "0").finish().stdout)
    crawl = Crawl(site.url(), "--rules", file, "--refresh", "--strict").run()
    wanted = [(f"Desk {n}", None if n == COUNT - 1 else 20.5 + n, barcode(n)) for n in range(COUNT)]
    assert table(crawl) == wanted, file.read_text()
    assert len(crawl.records()) == COUNT + 3, file.read_text()

    site.routes["/shop/desk_3/"] = html("<h1>Something went wrong</h1>")
    contains(crawl.start().finish(3).stdout, "gone_unconfirmed")
    assert table(crawl) == wanted

    site.routes |= {f"/shop/desk_{n}/": desk(n, "product-summary", "cost") for n in range(COUNT)}
    repaired = file.with_name("repaired.yaml")
    dolomedes("rules", "repair", file, crawl.out, "--write", repaired, "--delay", "0", *LOCAL).finish()
    assert table(Crawl(site.url(), "--rules", repaired, "--strict").run()) == wanted, repaired.read_text()


def test_the_addresses_tell_items_from_other_pages_if_no_element_does():
    def product(number):
        price = {3: "", 4: "<span class=old-price>$99.00</span><span class=price>$24.00</span>"}.get(number, f"<span class=price>${20 + number}.00</span>")
        return html(f"{links('/')}<h1>Desk {number}</h1><div id=gallery></div><div id=offer>{price}</div><span class=price>$1.00</span>")

    site = Site({f"/shop/product/{n}/": product(n) for n in range(8)})
    site.routes["/"] = html("<h1>Shop</h1>" + links(*site.routes))
    draft = dolomedes("rules", "init", site.url("/shop/product/0/"), "--example=name=Desk 0", "--example=price=20", *LOCAL, "--delay", "0").finish().stdout
    rows = Crawl(site.url(), "--rules-text", draft, "--strict").run().data("item")
    assert sorted((it["name"], it["price"]) for it in rows) == [(f"Desk {n}", None if n == 3 else 20 + n) for n in range(8)], draft


def products(count):
    site = Site({f"/p/{it}": html(f"<i>{it}</i><b>5</b>") for it in range(count)})
    site.routes["/"] = html(links(*site.routes))
    return site, Spider(site.url(), {"name": "front", "match": {"url": "/$"}, "follow": {"css": "a"}}, PRODUCT)


@pytest.mark.parametrize("status", [301, 302])
def test_a_clearance_with_redirects_ends_once_it_is_accepted(status):
    site, spider = products(30)
    spider.round()
    site.routes |= {f"/p/{it}": Response(status=status, headers={"Location": "/"}) for it in range(24)}
    site.routes["/"] = html(links(*(f"/p/{it}" for it in range(24, 30))))
    assert ("gone_held" if status == 301 else "gone_unconfirmed") in spider.round() and len(spider.table()) == 30
    spider.round("--accept-gone")
    for _ in range(3):
        assert not spider.round() and len(spider.table()) == 6
    assert sum(it.path == "/p/0" for it in site.log) < 6


@pytest.mark.parametrize("parameter", ["page", "after"])
def test_a_next_link_that_fails_cuts_the_listing_short(parameter):
    def answer(request):
        at = int(request.query.partition("=")[2] or 1)
        return NOT_FOUND if at == 3 else json_response({"hits": [{"id": at, "price": 1}], "next": f"/?{parameter}={at + 1}"})

    spider = Spider(Site({"/": answer}).url(), {**HITS, "follow": [{"json": "$.next"}]})
    assert spider.round() == {"listing_broken"}
    # A pager that always links past its end must not hold back deletions for good.
    assert not spider.round()


@pytest.mark.parametrize(("cookie", "kinds", "count"), [("session=c0ffee42", {"pages_withheld"}, 0), ("currency=GBP; site_lang=en", set(), 4)])
def test_a_trial_drops_no_product_in_silence(cookie, kinds, count):
    site, spider = products(6)
    site.routes |= dict.fromkeys(["/p/0", "/p/1"], redirect("/"))
    assert spider.round("--header", f"Cookie: {cookie}") - {"item_count"} == kinds and len(spider.table()) == count
    assert ("/p/1 has only redirected back" in spider.stderr) == bool(kinds)


def test_seeds_that_differ_only_in_their_route_get_a_warning():
    site = Site({"/": html("one page")})
    child = Crawl(site.url("/#/a"), site.url("/#/b"), "--json").start().finish()
    assert json.loads(child.stdout)["pages"] == 1 and "--render always" in child.stderr


def drafted(url, **examples):
    options = [f"--example={name}={value}" for name, value in examples.items()]
    return write_file("drafted.yaml", dolomedes("rules", "init", url, *options, *LOCAL, "--delay", "0").finish().stdout)


def prices(crawl):
    return {(it["data"]["name"], it["data"]["price"]) for it in json_lines(dolomedes("items", crawl.out).finish().stdout)}


@pytest.mark.parametrize("view", ["reviews/new/", "print", "gallery/1"])
def test_one_view_that_repeats_the_item_is_enough_to_leave_such_pages_out(view):
    site = Site({"/": html(links("/aisle")), "/aisle": html(links(*(f"/goods/{n}/" for n in range(4))))})
    for number in range(4):
        facts = f"<h1>Desk {number}</h1><p class=price>£2{number}.50</p>"
        site.routes |= {f"/goods/{number}/": html(links("/", f"/goods/{number}/{view}") + facts), f"/goods/{number}/{view}": html(facts)}
    crawl = Crawl(site.url(), "--rules", drafted(site.url("/goods/0/"), name="Desk 0", price=20.5), "--strict").run()
    assert len(json_lines(dolomedes("items", crawl.out).finish().stdout)) == 4


@pytest.mark.parametrize(("outer", "entry"), [("dl", "<dt>{}<dd>£{}"), ("dl", "<div><dt>{}<dd>£{}</div>"), ("table", "<tr><th>{}<td>£{}")])
def test_a_name_that_stands_like_a_label_begins_an_entry(outer, entry):
    wanted = [(f"Desk {letter}", 20.25 + n) for n, letter in enumerate("ABCDEF")]
    site = Site({"/": html(f"<{outer}>{''.join(entry.format(*row) for row in wanted)}</{outer}>")})
    crawl = Crawl(site.url(), "--rules", drafted(site.url(), name="Desk A", price=20.25)).run()
    assert prices(crawl) == set(wanted)


@pytest.mark.parametrize("css", [".buy .price", ".buy>.price", "div.buy p.price"])
def test_a_repair_keeps_a_price_in_the_box_of_its_product(css):
    site = shop()
    fields = {"name": {"css": "h1"}, "price": {"css": f"{css}", "type": "number", "regex": r"£(\S+)$"}}
    file = write_file("shop.yaml", json.dumps({"rules": [{"name": "desk", "match": {"url": r"desk_\d+/$"}, "key": ["name"], "fields": fields}]}))
    crawl = Crawl(site.url(), "--rules", file, "--refresh").run()
    before = prices(crawl)
    site.routes |= {f"/shop/desk_{n}/": desk(n, "offer", "amount") for n in range(COUNT)}
    crawl.start().finish(0)
    repaired = file.with_name("new.yaml")
    dolomedes("rules", "repair", file, crawl.out, "--write", repaired, *LOCAL, "--delay", "0").finish()
    repaired.replace(file)
    assert prices(crawl.run()) == before and (f"Desk {COUNT - 1}", None) in before, file.read_text()


DESIGNS = {
    "a renamed box": "<div class=summary><h1>{name}</h1>{price}</div>",
    "a box that all pages have": "<div class=content><h1>{name}</h1><section class=order>{price}<button>Buy</button></section></div>",
    "no box": "<h1>{name}</h1>{price}<form class=order></form>",
    "a footer with an amount": "<h1 class=title>{name}</h1>{price}<footer>Free shipping over £50</footer>",
    "a net price too": "<div class=summary><h1>{name}</h1>{price}</div><table><tr><th>Net<td>{net}</table>",
}


@pytest.mark.parametrize("design", DESIGNS)
def test_a_repair_gives_no_row_for_a_page_that_had_none(design):
    def stock(layout, frame="{}", tax=0):
        for n in range(COUNT):
            price = f"<p class={'amount' if layout in DESIGNS.values() else 'price'}>£{20 + n + tax}.50</p>"
            facts = layout.format(name=f"Desk {n}", price=price, net=f"£{20 + n}.50")
            site.routes[f"/shop/desk_{n}/"] = html(links("/", "/basket") + facts + "<hr>" * 5 + tiles([(n + 5) % COUNT]).replace("class=price", "class=amount"))
        site.routes["/"] = html(frame.format("<h1>Shop</h1>" + links(*(f"/shop/desk_{n}/" for n in range(COUNT)))))
        site.routes["/basket"] = html(frame.format("<h1>Basket</h1>"))

    site = Site()
    stock("<div class=buy><h1>{name}</h1>{price}</div>")
    fields = {"name": {"css": "div.buy h1"}, "price": {"css": "div.buy p.price", "type": "number"}}
    file = write_file("shop.yaml", json.dumps({"rules": [{"name": "desk", "key": ["name"], "fields": fields}]}))
    crawl = Crawl(site.url(), "--rules", file, "--refresh").run()
    stock(DESIGNS[design], "<div class=content>{}</div>")
    repaired = file.with_name("new.yaml")
    dolomedes("rules", "repair", file, crawl.out, "--write", repaired, *LOCAL, "--delay", "0").finish()
    repaired.replace(file)
    stock(DESIGNS[design], "<div class=content>{}</div>", tax=2)
    assert prices(crawl.run()) == {(f"Desk {n}", 22.5 + n) for n in range(COUNT)}, file.read_text()


def test_a_draft_for_a_category_takes_no_selection_on_the_front_page_for_the_whole():
    site = shop()
    site.routes["/"] = html(f"<h1>Shop</h1>{tiles([1, 2, 3])}{links('/shop/aisle/1/')}")
    rules = write_file("rules.yaml", dolomedes("rules", "init", site.url("/shop/aisle/1/"), *LOCAL).finish().stdout)
    Crawl(site.url("/shop/aisle/1/"), "--rules", rules).start("--strict").finish()
    contains(Crawl(site.url(), "--rules", rules).start("--strict").finish(3).stderr, "has matched no page")
