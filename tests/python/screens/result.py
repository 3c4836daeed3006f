"""The dashboard's Result tab, and the schedules, exclusions and errors of its forms, in headless Chromium."""

import csv
import re

import pytest

from dashboard import card
from kit import Node, Response, Site, contains, html, json_response, links, temporary_directory
from screens.harness import MARKUP, RULES, SETTINGS, User, crawl, run_again, stock

DATE = re.compile(r"\d+ \w+ \d{4}, \d\d:\d\d")


def open_job(user: User, server: Node, site: Site, options: dict[str, object]) -> None:
    crawl(server, site, **options)
    user.open(server, "jobs/desks")


def column(user: User, title: str, heading: str) -> list[str]:
    return sorted(user.column(title, heading))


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
    user.expect(card("History"), "price: 100 → 150")
    user.follow("Every reading")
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

    def open_after_round(price: int) -> None:
        # An open page would read the growing history again and again.
        user.get("about:blank")
        publish(price)
        run_again(server)
        user.open(server, "jobs/desks")

    site = Site({"/": html(links(*(f"/list/{page}" for page in range(40))))})
    fields = "{name: {json: $.name}, price: {json: $.price}, text: {json: $.text}}"
    rules = f"rules: [{{name: desk, match: {{url: /list/}}, each: {{json: '$[*]'}}, key: [name], fields: {fields}}}]"
    publish(100)
    crawl(server, site, rules_text=rules)
    open_after_round(150)
    user.expect(card("Last changes"), "price: 100 → 150")
    open_after_round(200)
    user.expect(card("Last changes"), "The first 50")
    user.expect(card("Count"), "2,000")
    contains(user.text(card("Last changes")), "price: 150 → 200", but_not=["100 →"])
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
        assert user.invalid_inputs() == [name]
        user.enter(name, valid)

    site = Site({"/": html("Hello")})
    open_job(user, server, site, {"schedule": "0 0 1 1,7 *"})
    user.open_tab("Settings", SETTINGS)
    refuse("save", "concurrency", "99999", "Requests per node: must be 1 to")
    refuse("save", "max-bytes", "much", "Size limit: much is not a size")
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
