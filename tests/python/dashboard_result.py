"""The dashboard's Result tab, and the schedules, exclusions and errors of its forms, in headless Chromium."""

import csv
import re
from collections.abc import Iterator

import pytest

from dashboard import card
from dashboard_run import MARKUP, User
from kit import Node, Response, Site, contains, html, json_response, links, temporary_directory, wait_for

RULES = "rules: [{name: desk, match: {url: /desk/}, key: [name], fields: {name: {css: h1}, price: {css: b, type: number}}}]"
DATE = re.compile(r"\d+ \w+ \d{4}, \d\d:\d\d")
SETTINGS = "Limits and schedule"


@pytest.fixture
def server() -> Node:
    return Node("--allow-net", "127.0.0.1/32", "--delay", "1ms", "--browser", "none", command="serve")


@pytest.fixture
def user() -> Iterator[User]:
    with User() as user:
        yield user
        problems = [entry for entry in user.get_log("browser") if entry["source"] != "network"]
        assert not problems, f"script errors or CSP violations: {problems}"


def stock(site: Site, prices: dict[str, int], *other_links: str) -> None:
    pages = {f"/desk/{name}": html(f"<h1>{name}</h1><b>{price}</b>", name) for name, price in prices.items()}
    site.routes.clear()
    site.routes.update({**pages, "/": html(links(*pages, *other_links), "Shop"), "/login": Response("", "text/html", 401)})


def open_job(user: User, server: Node, site: Site, options: dict[str, object]) -> None:
    server.call("PUT", "/v1/jobs/desks", {"seeds": [site.url()], "options": options}).ok()
    wait_for("the first round", lambda: server.get("/v1/jobs/desks")["ended_at"])
    user.get(f"{server.url}#/jobs/desks")


def run_again(server: Node) -> None:
    wait_for("a new round", lambda: server.call("POST", "/v1/jobs/desks/refresh", {}).ok()["started"])


def column(user: User, title: str, heading: str) -> list[str]:
    script = "return [...document.querySelectorAll(arguments[0])].map((row) => [...row.cells].map((cell) => cell.innerText))"
    headings, *rows = user.execute_script(script, f"{card(title)} tr")
    return sorted(row[headings.index(heading)] for row in rows)


@pytest.mark.parametrize("only_changes", [False, True])
def test_a_job_opens_on_its_current_items_and_changes(user: User, server: Node, only_changes: bool) -> None:
    site, downloads = Site(), temporary_directory()
    stock(site, {"Oak": 100, "Pine": 200, "Elm": 300})
    schedule = {"schedule": "30 6 1 * *", "timezone": "Europe/Berlin"}
    open_job(user, server, site, {"rules-text": RULES, "only-changes": only_changes, **schedule})
    user.expect(card("Count"), "3")
    user.expect(card("Verdict"), "Complete")
    user.expect(card("Next run"), "Every month on day 1 at 06:30, Europe/Berlin")
    assert DATE.search(user.text(card("Next run")))

    stock(site, {"Oak": 150, "Pine": 200, "Ash": 400, "Teak": 500})
    run_again(server)
    user.expect(card("Gone items"), "Elm")
    user.expect(card("Last changes"), "price: 100 → 150")
    user.expect(card("Count"), "4")
    assert column(user, "Current items", "price") == ["150", "200", "400", "500"]
    assert column(user, "Gone items", "price") == ["300"]
    user.review("result")

    user.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(downloads)})
    user.enter("filter", "OAK")
    assert column(user, "Current items", "price") == ["150"]
    with user.download(downloads, "desks-current.csv").open(encoding="utf-8-sig", newline="") as file:
        assert [float(row["price"]) for row in csv.DictReader(file)] == [150]
    user.follow(site.url("/desk/Oak"))
    user.expect_rows(2)
    assert all(DATE.fullmatch(text) for text in column(user, "Items", "Fetched"))


def test_a_job_without_rules_shows_its_pages_and_omissions(user: User, server: Node) -> None:
    site = Site()
    stock(site, {"Oak": 100, "Elm": 300})
    open_job(user, server, site, {})
    user.expect(card("Count"), "3")
    stock(site, {"Oak": 150}, "/login", "/private", "/basket?add-to-cart=1")
    site.routes["/desk/Oak"] = html("".join(f'<a href="javascript:page({n})">{n}</a> ' for n in range(1, 6)), "Oak")
    site.routes["/private"] = Response("", "text/html", 401)
    run_again(server)
    user.expect(card("Verdict"), "Incomplete")
    user.expect(card("Missing from the result"), "/private")
    user.expect(card("Missing from the result"), "script_pagers")
    user.expect(card("Not followed, on a guess"), "actions")
    user.expect(card("Not offered by the site"), "/login")
    user.expect(card("Last changes"), "gone")
    assert column(user, "Current pages", "Title") == ["Oak", "Shop"]
    user.review("result-pages")


def test_a_long_history_still_gives_the_current_table(user: User, server: Node) -> None:
    def publish(price: int) -> None:
        for page in range(40):
            rows = [{"name": f"{page}-{n}{MARKUP}", "price": price, "text": "x" * 10_000} for n in range(50)]
            site.routes[f"/list/{page}"] = json_response(rows)

    def wait_for_pages(pages: int) -> None:
        def has_ended() -> bool:
            job = server.get("/v1/jobs/desks")
            return job["state"] == "finished" and job["counts"]["pages"] == pages

        wait_for(f"the end of a round with {pages} pages in all", has_ended)

    def open_after_round(number: int, price: int) -> None:
        # An open page would read the growing history again and again.
        user.get("about:blank")
        publish(price)
        run_again(server)
        wait_for_pages(41 * number)
        user.get(f"{server.url}#/jobs/desks")

    site = Site({"/": html(links(*(f"/list/{page}" for page in range(40))))})
    fields = "{name: {json: $.name}, price: {json: $.price}, text: {json: $.text}}"
    rules = f"rules: [{{name: desk, match: {{url: /list/}}, each: {{json: '$[*]'}}, key: [name], fields: {fields}}}]"
    publish(100)
    server.call("PUT", "/v1/jobs/desks", {"seeds": [site.url()], "options": {"rules-text": rules}}).ok()
    wait_for_pages(41)
    open_after_round(2, 150)
    user.expect(card("Last changes"), "The latest 50 of 2,000")
    contains(user.text(card("Last changes")), "price: 100 → 150", but_not=["too large"])
    open_after_round(3, 200)
    user.expect(card("Last changes"), "too large")
    user.expect(card("Count"), "2,000")
    contains(user.text(card("Last changes")), "price: 150 → 200")
    user.press("more")
    assert column(user, "Current items", "price") == ["200"] * 100
    user.review("result-large")


def test_forms_take_schedules_and_exclusions(user: User, server: Node) -> None:
    def options() -> dict[str, object]:
        return server.get("/v1/jobs/desks")["options"]

    site = Site()
    stock(site, {"Oak": 100}, "/?sort=(price", "/büro")
    user.get(f"{server.url}#/new")
    user.enter("job", "desks")
    user.enter("seeds", site.url())
    user.enter("exclude", "?sort=(\n/büro")
    user.choose("repeat", "Every week")
    user.choose("weekday", "Friday")
    user.enter("timezone", "Asia/Tokyo")
    user.press("start")
    user.expect(card("Verdict"), "Complete")
    user.expect(card("Next run"), "Every week on Friday at 06:00, Asia/Tokyo")
    assert server.get("/v1/jobs/desks")["counts"]["urls"] == 2

    user.open_tab("Settings", SETTINGS)
    user.press("save")
    user.expect(card(SETTINGS), "Nothing was changed")
    for label, cron in [
        ("Every day", "0 6 * * *"),
        ("Monday to Friday", "0 6 * * MON-FRI"),
        ("Every month", "0 6 1 * *"),
        ("Every hour", "0 * * * *"),
        ("Run once", None),
    ]:
        user.choose("repeat", label)
        user.press("save")
        user.expect("[name=save]:not([aria-busy])", "Save")
        assert (options().get("schedule"), user.text("[name=repeat] [selected]")) == (cron, label)
    user.follow("Clone")
    user.press("start")
    user.expect(".title", "desks-copy")
    assert server.get("/v1/jobs/desks-copy")["options"] == options()


def test_errors_name_the_fields_of_the_form(user: User, server: Node) -> None:
    def refuse(button: str, name: str, text: str, message: str) -> None:
        valid = user.value(name)
        user.enter(name, text)
        user.press(button)
        user.expect("form .banner.bad", message)
        assert "--" not in user.text("form .banner.bad")
        assert user.execute_script("return [...document.querySelectorAll('[aria-invalid]')].map((it) => it.name)") == [name]
        user.enter(name, valid)

    site = Site({"/": html("Hello")})
    open_job(user, server, site, {"schedule": "0 0 1 1,7 *"})
    user.open_tab("Settings", SETTINGS)
    refuse("save", "concurrency", "99999", "Requests per node: must be 1 to")
    refuse("save", "max-bytes", "much", "Byte limit: much is not a size")
    user.follow("Clone")
    user.enter("max-depth", "1")
    user.click("[name=exclude-regex]")
    refuse("start", "job", "desks", "Name: a different job")
    refuse("start", "seeds", "a b", "Seeds: a b is not a URL")
    refuse("start", "delay", "0", "Delay per host: this is less polite")
    refuse("start", "exclude", "(", "Exclude URLs: ( is not a regular expression")
    refuse("start", "rules", "a: 1", "Rule file: line 1")
    refuse("start", "schedule", "often", "Cron expression: often is not")
    refuse("start", "timezone", "Mars", "Time zone: Mars is unknown")
    user.review("refused")
