"""Several shops in one crawl or job, and the commands that a user runs on them."""

import json
import zlib

from kit import HTTP, NOT_FOUND, Child, Cluster, Response, Site, binary, html, temporary_directory, write_file
from render.harness import LOCAL, json_lines

FIELDS = {"sku": {"css": ".sku"}, "name": {"css": ".name"}, "price": {"css": ".price", "type": "number"}}
RULE = {"name": "product", "each": {"css": "article"}, "key": ["sku"], "fields": FIELDS}
PER_PAGE = 100
FAST = [*LOCAL, "--delay", 0, "--max-attempts", 1, "--retry-delay", "10ms", "--breaker-cooldown", "10ms"]


class Shop:
    """Every shop has the same SKUs. One with `has_pages` has a page for each product, and any other has a listing."""

    def __init__(self, name, count, has_pages=True, has_etags=False):
        self.name, self.has_pages, self.has_etags = name, has_pages, has_etags
        self.prices = {f"S{number}": 100 + 7 * number for number in range(count)}
        self.repair()

    def repair(self):
        self.classes = {name: name for name in ["article", "sku", "price"]}
        self.factor, self.left, self.failing = 1, None, lambda path: None

    def table(self):
        return {sku: (f"{self.name} {sku}", price) for sku, price in self.prices.items()}

    def product(self, sku):
        article, sku_class, price_class = self.classes.values()
        cells = f"<b class={sku_class}>{sku}</b><i class=name>{self.name} {sku}</i><p class={price_class}>{self.prices[sku] * self.factor}</p>"
        return f"<{article}>{cells}</{article}>"

    def body(self, path):
        shown = list(self.prices)[: self.left]
        if self.has_pages and path == "/":
            return "".join(f"<a href=/p/{sku}>{sku}</a>" for sku in shown)
        if self.has_pages:
            return self.product(path[3:]) if path[3:] in shown else None
        if path != "/" and not path.startswith("/page/"):
            return None
        start = int(path[6:] or 0) * PER_PAGE
        more = f"<a rel=next href=/page/{start // PER_PAGE + 1}>Next</a>" * (start + PER_PAGE < len(shown))
        return "".join(map(self.product, shown[start : start + PER_PAGE])) + more if start < max(len(shown), 1) else None

    def answer(self, request):
        if request.path != "/robots.txt" and (failure := self.failing(request.path)):
            return failure
        if (body := self.body(request.path)) is None:
            return NOT_FOUND
        headers = {"ETag": f'"{zlib.crc32(body.encode())}"'} if self.has_etags else {}
        if self.has_etags and request.headers["If-None-Match"] == headers["ETag"]:
            return Response(status=304, headers=headers)
        return html(body, headers=headers)


class Market(Site):
    def __init__(self, *shops):
        super().__init__(default=lambda request: self.shops[request.headers["Host"].partition(".")[0]].answer(request))
        self.shops = {shop.name: shop for shop in shops}

    def seeds(self):
        return [self.url("/", f"{name}.test") for name in self.shops]

    def site(self, name):
        return f"{name}.test:{self.port}"


def shop_of(site):
    return site.removeprefix("http://").partition(".")[0]


class User:
    def __init__(self, market, *flags):
        self.market, self.flags = market, [*FAST, *flags]
        self.rules = write_file("rules.yaml", json.dumps({"rules": [RULE]}))

    def edit(self, **changes):
        self.rules.write_text(json.dumps({"rules": [{name: value for name, value in (RULE | changes).items() if value}]}))

    def night(self, *more, code=0):
        """Returns the state of each shop that the verdict names."""
        self.verdict = json.loads(self.start(*more).finish(code).stdout)
        assert self.verdict["complete"] == (not self.verdict["shortfalls"]), self.verdict
        return {shop_of(site["site"]): site["state"] for site in self.verdict["sites"]}

    def changes(self, *more):
        return json_lines(self("changes", "--json", *more).stdout)

    def kinds(self):
        return sorted(shortfall["kind"] for shortfall in self.verdict["shortfalls"])

    def tables(self, *more):
        tables = {name: {} for name in self.market.shops}
        for item in json_lines(self("items", *more).stdout):
            table, data = tables[shop_of(item["url"])], item["data"]
            assert data["sku"] not in table, f"two rows for {item}"
            table[data["sku"]] = (data["name"], data["price"])
        return tables

    def sites(self):
        return {shop_of(site["site"]): site for site in json_lines(self("sites", "--json").stdout)}

    def truth(self):
        return {name: shop.table() for name, shop in self.market.shops.items()}


class Reader:
    """Keeps a copy of the table from the changes, each of which must start from the row that it has."""

    def __init__(self):
        self.cursor, self.rows = "", {}

    def apply(self, change):
        before = self.rows.pop(change.get("previous_id", change["id"]), None)
        row = (shop_of(change["site"]), change["data"])
        old = (row[0], row[1] | {name: field["old"] for name, field in change["fields"].items()})
        assert before == (None if change["change"] == "new" else old), f"{change} after {before}"
        if change["change"] != "gone":
            self.rows[change["id"]] = row
        self.cursor = change["cursor"]

    def read(self, user, stop=lambda count: count):
        """`stop` says after how many changes it is killed. Returns whether it has got all."""
        changes = json_lines(user("changes", "--cursor", self.cursor, "--json").stdout)
        count = stop(len(changes))
        for change in changes[:count]:
            self.apply(change)
        return count >= len(changes)

    def tables(self, user):
        tables = {name: {} for name in user.market.shops}
        for shop, data in self.rows.values():
            tables[shop][data["sku"]] = (data["name"], data["price"])
        return tables


class OnLaptop(User):
    def __init__(self, market, *flags, again="--refresh"):
        super().__init__(market, *flags)
        self.home, self.again = temporary_directory(), again

    def __call__(self, command, *more, code=0):
        return Child(binary(), command, "shops", *more, cwd=self.home).finish(code)

    def start(self, *more, again=True):
        crawl = ["crawl", *self.market.seeds(), "--name", "shops", "--rules", self.rules, "--strict", "--json", *self.flags]
        return Child(binary(), *crawl, *[self.again] * again, *more, cwd=self.home)

    def publish_accepted(self, code=0):
        self.start(again=False).finish(code)

    def follow(self, *more):
        return Child(binary(), "changes", "shops", "--follow", "--json", *more, cwd=self.home)


class InCluster(User):
    def __init__(self, market, *flags, nodes=1, cluster=None):
        super().__init__(market, *flags)
        self.cluster, self.is_submitted = cluster or Cluster(nodes, HTTP, timeout=120), False

    def __call__(self, command, *more, code=0):
        return self.cluster("job", command, "shops", *more, code=code)

    def edit(self, **changes):
        super().edit(**changes)
        self.cluster("rules", "publish", "shops", self.rules)

    def start(self):
        submit = ["submit", "--name", "shops", "--seed", *self.market.seeds(), "--rules", self.rules, *self.flags]
        command, self.is_submitted = ["refresh", "shops"] if self.is_submitted else submit, True
        return self.cluster.start("job", *command, "--wait", "--strict", "--json")

    def publish_accepted(self, code=0):
        self("wait", "--strict", code=code)

    def follow(self, *more):
        return self.cluster.start("job", "changes", "shops", "--follow", "--json", *more)
