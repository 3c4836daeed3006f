"""Ten nights of a real django-oscar, compared with its database. Part of `tests/run --long`; `.ci/setup shop` installs it."""

import json
import re
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from kit import Child, dolomedes, free_port, temporary_directory, write_file
from render.harness import LOCAL, Crawl, json_lines

TOOLS = Path.home() / ".cache/dolomedes-oscar"
PROJECT = Path(__file__).with_name("oscar_shop")
STOCK_TEMPLATE = "oscar/catalogue/partials/stock_record.html"


class Shop:
    def __init__(self):
        self.root, self.port, self.server = temporary_directory(), free_port(), None
        self.environment = {"SHOP": str(self.root), "PYTHONPATH": str(PROJECT), "DJANGO_SETTINGS_MODULE": "settings", "PYTHONDONTWRITEBYTECODE": "1"}
        self.url = f"http://127.0.0.1:{self.port}"
        self.manage("fill")
        self.start()

    def manage(self, command):
        child = Child(TOOLS / "bin/python", PROJECT / "manage.py", command, environment=self.environment)
        self.products = json.loads(child.finish(0, 600).stdout)

    def start(self):
        if self.server:
            self.server.kill()
        command = [TOOLS / "bin/python", "-um", "django", "runserver", f"127.0.0.1:{self.port}", "--noreload"]
        self.server = Child(*command, environment=self.environment)
        self.server.wait_for("Django", lambda: "Quit the server" in self.server.stdout)

    def break_down(self, status):
        (self.root / "down").write_text(str(status))

    def restyle(self, *changes):
        """Overrides Oscar's own templates, as its users do."""
        for name in STOCK_TEMPLATE, "oscar/catalogue/detail.html":
            text = next(TOOLS.glob(f"lib/*/site-packages/oscar/templates/{name}")).read_text()
            for old, new in changes:
                text = text.replace(old, new)
            (self.root / "templates" / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / "templates" / name).write_text(text)
        self.start()


def night(shop, crawl, columns):
    """Returns the run's summary, and how its table differs from the database."""
    summary = json.loads(crawl.start().finish(0, 1200).stdout)
    (shop.root / "down").unlink(missing_ok=True)
    items = json_lines(dolomedes("items", crawl.out).finish().stdout)
    rows = [(urlsplit(it["url"]).path, *(it["data"][name] for name in columns)) for it in items]
    wanted = [(it["path"], *(it[name] for name in columns)) for it in shop.products]
    assert len(rows) == len(set(rows))
    print(len(rows), "rows,", summary["this_run"], [it["kind"] for it in summary["shortfalls"]])
    return summary, sorted(map(str, set(rows) ^ set(wanted)))


@pytest.mark.timeout(3000)
@pytest.mark.parametrize("way", ["draft", "extract"])
def test_the_table_is_right_or_says_why_not(way):
    shop = Shop()
    options, columns = ["--extract", "product"], ["name", "price"]
    if way == "draft":
        columns.append("barcode")
        example = shop.products[1]
        examples = [f"--example={name}={example[name]}" for name in columns]
        draft = dolomedes("rules", "init", shop.url + example["path"], *examples, *LOCAL, "--delay", "0").finish()
        print(draft.stdout, draft.stderr)
        options = ["--rules", write_file("shop.yaml", draft.stdout)]
    crawl = Crawl(shop.url, *options, "--refresh", "--json", "--per-host", 2, "--max-attempts", 1)

    def is_right():
        summary, differences = night(shop, crawl, columns)
        assert (differences, summary["shortfalls"]) == ([], [])

    def is_right_or_incomplete():
        summary, differences = night(shop, crawl, columns)
        assert not differences or not summary["complete"], differences
        return differences

    is_right()
    if way == "draft":
        urls = [it["url"] for it in crawl.records()]
        listings = [url for url in urls if re.search(r"/catalogue/(category/.*/)?(\?page=\d+)?$", url)]
        print(len(urls), "requests for", len(shop.products), "products and", len(listings), "listing pages")
        assert len(urls) <= 1.3 * (len(shop.products) + len(listings))

    for change in "sale", "remove", "add":
        shop.manage(change)
        is_right()
    for status in 503, 200:
        shop.break_down(status)
        assert not is_right_or_incomplete()
    is_right()

    shop.restyle(('<p class="price_color">{{', '<p class="price_color"><del>£9,999.00</del> {{'))
    shop.manage("sale")
    is_right()
    shop.manage("remove")
    is_right()
    shop.restyle(("price_color", "amount"), ("product_main", "summary"))
    is_right_or_incomplete()
