"""Runs a crawl from the dashboard of `dolomedes serve` in headless Chromium, from the empty page to a downloaded CSV.

With DOLOMEDES_SCREENSHOTS set to a directory, a screenshot of each state is saved there.
"""

import csv
import json
import sys
from html import escape
from pathlib import Path

from dashboard import card
from kit import Node, Response, Site, cleanup, html, links, temporary_directory
from screens.harness import MARKUP, SETTINGS, User

# More than the 50 rows that the dashboard reads at a time.
PRODUCTS = {f"/product/{n}": (f"{'Oak' if n % 2 else 'Pine'} desk {n}, {MARKUP}", 100 + n) for n in range(54)}
RULES = """rules:
  - name: product
    match: {url: /product/}
    fields:
      title: {css: h1}
      price: {css: .price, type: number}"""


def shop() -> Site:
    site = Site({"/robots.txt": Response("User-agent: *\nDisallow: /cart\n")}, default=Response("", "text/html", 404))
    site.routes["/"] = html(links(*PRODUCTS, "/gone", "/cart"), "Shop")
    for path, (name, price) in PRODUCTS.items():
        title = escape(name)
        site.routes[path] = html(f"<h1>{title}</h1><p>It is <b>solid</b> wood.</p><p class=price>${price}</p>", title)
    return site


def from_url_to_items(user: User, site: str) -> None:
    user.enter("url", f"{site}/product/3\n")
    user.expect(card("Markdown"), "It is **solid** wood.")
    user.expect(card("curl"), f'{{"url":"{site}/product/3"}}')
    user.review("home")
    user.follow("Crawl this site")
    user.enter("job", "desks")
    user.enter("examples", "price = 103")
    user.press("draft")
    user.expect(".preview table", "103")
    user.enter("seeds", f"{site}/")
    user.enter("max-pages", "5")
    user.press("start")
    user.expect(".title .progress", "5 of at most 5 pages")
    user.open_tab("Items", "Items")
    user.expect_rows(4)
    user.open_tab("Settings", "Repeat")
    user.press("again")
    user.expect(f"{card('Repeat')} .good", "new round")
    user.open_tab("Rounds", "Rounds")
    user.expect(card("With price"), "100%")
    user.review("rounds")
    user.open_tab("Settings", "Repeat")
    user.follow("Clone")
    user.choose("repeat", "Every day")
    assert (user.value("job"), user.value("max-pages")) == ("desks-copy", "5") and "price" in user.value("rules")
    user.press("start")
    user.expect(".title", "desks-copy")
    user.follow("Jobs")
    user.expect(card("Jobs"), "next ")
    user.expect(f"{card('Jobs')} tbody", "incomplete")
    user.click("[data-select='']")
    user.review("jobs")
    user.enter("job-search", "copy")
    user.expect("[name=delete-jobs]", "Delete 1")
    user.enter("job-search", "")
    user.click("[aria-label='Select desks']")
    user.press("delete-jobs")
    user.press("confirm")


def start_job(user: User, site: str) -> None:
    user.expect(card("Jobs"), "No jobs yet")
    user.follow("New job")
    user.enter("job", "shop")
    user.enter("seeds", f"{site}/")
    user.enter("max-pages", "500")
    user.enter("rules", "rules: [{nome: product}]")
    user.press("preview")
    user.expect(".preview .bad", "nome")
    user.enter("rules", RULES)
    user.enter("preview-url", f"{site}/product/1\n")
    user.expect(".preview table", PRODUCTS["/product/1"][0])
    user.enter("delay", "soon")
    user.press("start")
    user.expect("form > .stack > .bad", "Delay per host: soon")
    user.await_polls()
    assert user.value("rules") == RULES and user.switch_to.active_element.get_attribute("name") == "start"
    user.review("new-job")
    user.enter("delay", "")
    user.press("start")
    user.expect(".title .badge", "finished")
    user.open_tab("Activity", "Errors by cause")
    user.review("activity")


def explain_errors(user: User, site: str) -> None:
    user.follow("status_404")
    user.expect_rows(1)
    user.expect(".results", f"{site}/gone")
    user.expect(card("Pages"), "retry")
    user.follow("Why?")
    user.enter("url", f"{site}/cart\n")
    user.expect(".answer", "Disallow: /cart")
    user.review("why")


def read_pages(user: User, site: str, downloads: Path) -> None:
    user.open_tab("Pages", "Pages")
    user.expect_rows(50)
    user.press("more")
    user.expect_rows(len(PRODUCTS) + 3)
    user.enter("q", "OAK DESK 17\n")
    user.expect_rows(1)
    user.review("pages")
    user.press("open")
    user.expect(f"dialog {card('Content')}", "It is **solid** wood.")
    user.expect(f"dialog {card('Record')}", '"status": 200')
    user.review("page")
    user.press("close")
    records = user.download(downloads, "shop-pages.jsonl").read_text().splitlines()
    assert [json.loads(line)["url"] for line in records] == [f"{site}/product/17"], records


def publish_rules(user: User, site: str) -> None:
    edited = RULES.replace("title:", "headline:")
    user.open_tab("Rules", "Rules")
    assert user.value("rules") == RULES
    user.enter("rules", edited)
    user.open_tab("Items", "Items")
    user.open_tab("Rules", "Rules")
    assert user.value("rules") == edited, "the draft is lost"
    user.enter("preview-url", f"{site}/product/2\n")
    user.expect(".preview thead", "headline")
    user.press("publish")
    user.expect(f"{card('Rules')} .good", "Published")
    user.review("rules")
    user.refresh()
    user.wait("the published rules", lambda: user.value("rules") == edited)


def edit_job(user: User) -> None:
    user.open_tab("Settings", SETTINGS)
    assert user.value("max-pages") == "500"
    user.enter("max-pages", "")
    user.enter("delay", "2s")
    user.press("save")
    user.expect(f"{card(SETTINGS)} .good", "Saved")
    user.refresh()
    user.wait("the new limits", lambda: (user.value("delay"), user.value("max-pages")) == ("2s", ""))
    user.review("settings")


def download_items(user: User, site: str, downloads: Path) -> None:
    wanted = sorted((site + path, *product) for path, product in PRODUCTS.items() if product[0].startswith("Oak"))
    user.open_tab("Items", "Items")
    user.enter("q", "oak\n")
    user.expect_rows(len(wanted))
    user.review("items")
    with user.download(downloads, "shop-items.csv").open(encoding="utf-8-sig", newline="") as file:
        rows = sorted((row["_url"], row["title"], float(row["price"])) for row in csv.DictReader(file))
    assert rows == wanted, rows
    assert user.download(downloads, "shop-items.parquet").read_bytes().endswith(b"PAR1")


def delete_job(user: User) -> None:
    user.open_tab("Settings", SETTINGS)
    user.press("delete")
    user.review("delete")
    user.press("close")
    user.press("cancel")
    user.press("confirm")
    user.expect(".title .badge", "cancelled")
    user.press("delete")
    user.press("confirm")
    user.expect(card("Jobs"), "No jobs yet")


def extract_products(user: User, site: str) -> None:
    user.execute_script("location.hash = '#/new'")
    user.enter("job", "typed")
    user.enter("seeds", f"{site}/product/3")
    user.choose("extract", "Products")
    user.press("start")
    user.open_tab("Items", "Items")
    user.expect(card("Items"), "103")


def test_the_dashboard_runs_a_crawl() -> None:
    site, downloads = shop().url(""), temporary_directory() / "downloads"
    server = Node("--allow-net", "127.0.0.1/32", "--delay", "0", "--browser", "none", command="serve")
    cleanup.callback(lambda: print(server.stderr, file=sys.stderr))
    with User() as user:
        user.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(downloads)})
        user.get(server.url)
        from_url_to_items(user, site)
        start_job(user, site)
        explain_errors(user, site)
        read_pages(user, site, downloads)
        publish_rules(user, site)
        edit_job(user)
        download_items(user, site, downloads)
        delete_job(user)
        extract_products(user, site)
        problems = [entry for entry in user.get_log("browser") if entry["source"] != "network"]
        assert not problems, f"script errors or CSP violations: {problems}"
