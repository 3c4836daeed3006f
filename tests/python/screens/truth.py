"""The dashboard loses no work and shows nothing false, while jobs, sites, other users and the cluster change under it."""

import json
import signal

import pytest
from selenium.webdriver import ActionChains
from selenium.webdriver.common.by import By

from dashboard import card
from kit import HTTP, Cluster, Gate, Response, Site, contains, html, json_response, links, wait_for
from screens.harness import DESKS, RULES, SETTINGS, crawl, run_again, stock, submit, wait_for_end

UNAVAILABLE = Response("", "text/html", 503)
NEW_DESIGN = "<main><h1>{}</h1><p><span class=amount>{}</span></p></main>"


def job_names(server):
    return sorted(job["name"] for job in server.get("/v1/jobs")["jobs"])


def options(server):
    return server.get("/v1/jobs/desks")["options"]


def test_a_click_deletes_the_job_that_was_pointed_at(user, server):
    site, gate = Site({"/": html("Hello")}), Gate(html("Late"))
    for name in ["a", "b", "c"]:
        crawl(server, site, name=name)
    submit(server, Site({"/": gate}), name="slow")
    user.open(server)
    user.expect(card("Jobs"), "running")
    ActionChains(user).move_to_element(user.find_element(By.CSS_SELECTOR, "[aria-label='Select b']")).perform()

    # Each of these would move the row.
    gate.opened.set()
    wait_for_end(server, "slow")
    crawl(server, site, name="d")
    crawl(server, site, name="e")
    server.call("DELETE", "/v1/jobs/c").ok()
    user.expect(card("Jobs"), "deleted")
    ActionChains(user).click().perform()
    user.press("delete-jobs")
    user.press("confirm")
    user.expect(".toast", "1 job deleted")
    assert job_names(server) == ["a", "d", "e", "slow"]

    user.click("[aria-label='Select a']")
    user.press("delete-jobs")
    server.call("DELETE", "/v1/jobs/a").ok()
    crawl(server, site, name="a")
    user.press("confirm")
    user.expect(".toast", "1 no longer existed")
    assert "a" in job_names(server)


def test_a_new_job_of_an_old_name_starts_empty(user, server):
    crawl(server, stock(Site(), {"Oak": 100}), rules_text=RULES)
    user.open(server, "jobs/desks/rules")
    user.enter("rules", "# Oak")
    user.open_tab("Activity", "Recent items")
    user.expect(card("Recent items"), "Oak")
    user.open_tab("Result", "Current items")
    user.expect(card("Current items"), "Oak")

    # The open page never sees that there was no such job.
    user.execute_cdp_cmd("Network.enable", {})
    user.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*/api/*"]})
    server.call("DELETE", "/v1/jobs/desks").ok()
    other = Site({"/": Gate(html("Late"))})
    submit(server, other, rules_text=RULES)
    user.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})
    user.expect(".title", other.url())
    contains(user.text("main"), but_not=["Oak"])
    user.expect(card("Current items"), "No items")
    user.open_tab("Activity", "Recent items")
    contains(user.text("main"), "No recent items", but_not=["Oak"])
    user.open_tab("Rules", "Rules")
    assert user.value("rules") == RULES


def test_the_second_of_two_editors_is_told(user, server):
    site = stock(Site(), {"Oak": 100})
    crawl(server, site, rules_text=RULES)
    user.open(server, "jobs/desks/settings")
    user.enter("max-pages", "50")
    user.enter("seeds", f"{site.url()}\n{site.url('/mine')}")
    theirs = {"options": {"max-pages": 70, "delay": "3s"}, "add_seeds": [site.url("/theirs")]}
    server.call("PATCH", "/v1/jobs/desks", theirs).ok()
    # A look at another tab must not make the edit look newer than it is.
    user.open_tab("Rules", "Rules")
    user.open_tab("Settings", SETTINGS)
    user.press("save")
    user.expect(f"{card(SETTINGS)} .bad", "someone else has changed")
    contains(user.text(".theirs"), "Page limit: 70", "Delay per host: 3s", "/theirs")
    assert (options(server)["max-pages"], user.value("max-pages"), user.value("delay")) == (70, "50", "3s")
    user.review("conflict")
    user.press("save")
    user.expect(f"{card(SETTINGS)} .good", "Saved")
    assert (options(server)["max-pages"], options(server)["delay"]) == (50, 3000)
    assert server.get("/v1/jobs/desks")["seeds"] == site.urls("/", "/theirs", "/mine")

    user.open_tab("Rules", "Rules")
    user.enter("rules", f"{RULES} # mine")
    server.call("PUT", "/v1/jobs/desks/rules", {"text": f"{RULES} # theirs"}).ok()
    user.refresh()
    user.press("publish")
    user.expect(f"{card('Rules')} pre", "# theirs")
    assert server.get("/v1/jobs/desks/rules")["text"].endswith("theirs")
    user.press("publish")
    user.expect(f"{card('Rules')} .good", "Published")
    assert server.get("/v1/jobs/desks/rules")["text"].endswith("mine")


@pytest.mark.parametrize("path", ["/desk/", "/"], ids=["pages", "with robots.txt"])
def test_a_failing_site_is_not_shown_as_running(user, server, path):
    site = stock(Site(), DESKS)
    crawl(server, site, rules_text=RULES, max_attempts=100)
    site.routes |= {route: UNAVAILABLE for route in [*site.routes, "/robots.txt"] if route.startswith(path)}
    server.call("POST", "/v1/jobs/desks/refresh", {}).ok()
    user.open(server)
    user.expect(f"{card('Jobs')} .badge.bad", "site failing")
    user.expect(card("Jobs"), f"{site.url('')} answers with status 503")
    user.follow("desks")
    user.expect(".title .badge.bad", "site failing")
    user.expect(".problems", "status 503")
    user.review("site-failing")
    assert server.call("GET", "/api/overview", headers={"X-Requested-With": "test"}).ok()["notes"] == []

    stock(site, DESKS)
    user.expect(".title .badge", "finished")
    assert not user.text(".problems")


def test_open_pages_recover_with_the_quorum(user):
    cluster = Cluster(3, HTTP, "--allow-net", "127.0.0.1/32", "--delay", "1ms", "--browser", "none")
    cluster.wait_until_all_vote()
    server, *others = cluster.nodes
    site = stock(Site(), {"Oak": 100})
    crawl(server, site, rules_text=RULES)
    user.open(server, "jobs/desks")
    user.expect(card("Verdict"), "Complete")

    others[0].process.send_signal(signal.SIGSTOP)
    user.follow("Cluster")
    user.expect(card("Health check"), "survives no failure")
    user.review("health-check")
    user.back()
    user.expect(card("Current items"), "Oak")
    others[1].process.send_signal(signal.SIGSTOP)
    user.expect(".alerts", "No quorum")
    user.expect(card("Verdict"), "Unknown")

    # This tab fails to load, as it does once the server has given up waiting.
    user.execute_cdp_cmd("Network.enable", {})
    user.execute_cdp_cmd("Network.setBlockedURLs", {"urls": ["*/v1/*"]})
    user.follow("Items")
    user.expect("main .banner.bad", "Connection lost")
    user.execute_cdp_cmd("Network.setBlockedURLs", {"urls": []})
    for node in others:
        node.process.send_signal(signal.SIGCONT)
    user.expect(card("Items"), "Oak")
    user.follow("Result")
    user.expect(card("Verdict"), "Complete")
    user.expect(".top", "3 nodes healthy")


def test_a_bare_number_has_the_unit_that_the_form_shows(user, server):
    user.open(server, "new")
    user.enter("job", "desks")
    user.enter("seeds", Site({"/": html("Hello")}).url())
    user.enter("delay", "2")
    user.press("start")
    user.open_tab("Settings", SETTINGS)
    assert (options(server)["delay"], user.value("delay")) == (2000, "2s")
    for name, text, stored, shown in [
        ("delay", ".5", 500, "500ms"),
        ("delay", "20ms", 20, "20ms"),
        ("max-bytes", "500", 500_000_000, "500MB"),
        ("max-bytes-per-host", "1KiB", 1024, "1024B"),
    ]:
        user.enter(name, text)
        user.press("save")
        user.wait(f"{name} to be saved", lambda: user.value(name) == shown and options(server).get(name) == stored)


def test_seven_rounds_of_4000_items_keep_their_old_prices(user, server):
    def publish(number):
        for page in range(40):
            rows = [{"name": f"desk {page}-{n}", "price": 1000 * number + n, "text": "x" * 200} for n in range(100)]
            site.routes[f"/list/{page}"] = json_response(rows[: 99 if number == 7 and page == 0 else None])

    site = Site({"/": html(links(*(f"/list/{page}" for page in range(40))))})
    fields = "{name: {json: $.name}, price: {json: $.price}, text: {json: $.text}}"
    publish(1)
    crawl(server, site, rules_text=f"rules: [{{name: desk, match: {{url: /list/}}, each: {{json: '$[*]'}}, key: [name], fields: {fields}}}]")
    for number in range(2, 8):
        publish(number)
        run_again(server)

    user.open(server, "jobs/desks/changes")
    user.expect(card("Changes"), "price: 60")
    assert [text.split(",")[0] for text in user.text("[name=round]").splitlines()] == [f"Round {n}" for n in range(7, 1, -1)]
    user.choose("change", "Gone")
    user.expect_rows(1)
    user.expect(card("Changes"), "desk 0-99")
    user.choose("change", "Any")
    user.choose("round", user.text("[name=round] [value='3']"))
    user.expect(card("Changes"), "price: 20")
    user.press("more")
    user.expect_rows(100)
    for values in user.column("Changes", "Values"):
        old, new = values.splitlines()[0].removeprefix("price: ").split(" → ")
        assert int(old) // 1000 == 2 and int(new) == int(old) + 1000
    user.review("changes")

    user.click(".results a")
    user.expect(card("History"), "7 changes")
    assert [cell.split()[0] for cell in user.column("History", "Round")] == list("7654321")
    user.expect(f"{card('price')} strong", "7,0")
    line = user.find_element(By.CSS_SELECTOR, f"{card('price')} .line").get_attribute("d")
    assert len({point.split(",")[1].removesuffix("h0") for point in line.split("L")}) == 7
    user.review("history")


@pytest.mark.parametrize("raise_by", [0, 500], ids=["from the rows", "from examples"])
def test_a_repair_keeps_the_rows_of_both_shops(user, server, raise_by):
    def rows():
        lines = server.call("GET", "/v1/jobs/desks/current").text.splitlines()
        return {item["id"]: (item["url"], item["data"]["price"]) for item in map(json.loads, lines)}

    sound, redesigned = stock(Site(), DESKS), stock(Site(), DESKS)
    crawl(server, sound, redesigned, rules_text=RULES)
    before = rows()
    stock(redesigned, {name: f"${price + raise_by}.00" for name, price in DESKS.items()}, design=NEW_DESIGN)
    run_again(server)

    user.open(server, "jobs/desks")
    user.expect(card("Verdict"), "Site held")
    user.follow("Changes")
    user.expect("main .warn", f"until it is published: 127.0.0.1:{redesigned.port}")
    user.follow("Result")
    user.follow(f"127.0.0.1:{redesigned.port}")
    user.expect(card("Held round"), "price: 100 → –")
    user.follow("Repair the rules")
    if raise_by:
        user.expect(".repairs", "not repaired")
        user.enter("preview-url", redesigned.url("/desk/Desk1"))
        user.enter("examples", "price = $607.00")
        user.press("draft")
    user.expect(".repairs .good", "repaired")
    user.expect(".preview:not(.report) table", "Desk")
    user.review("repair")
    contains(user.value("rules"), "name: desk", "key: [name]")
    user.press("publish")
    user.click("[data-action=runAgain]")
    user.follow("Result")
    user.expect(card("Verdict"), "Complete")
    user.expect(card("Count"), "24")
    assert rows() == {key: (url, price + raise_by * url.startswith(redesigned.url())) for key, (url, price) in before.items()}


def test_a_drafted_price_is_a_number_and_the_draft_tells_its_doubts(user, server):
    site = stock(Site(), {"Oak": "1.299,00 €", "Elm": "19,90 €"}, design="<h1>{}</h1><p class=price>{}</p><a href=/>Shop</a>")
    user.open(server, "new")
    user.enter("job", "desks")
    user.enter("seeds", site.url())
    user.enter("preview-url", site.url("/desk/Oak"))
    user.enter("examples", "name = Oak\nprice = 1.299,00 €")
    user.press("draft")
    user.expect(".report .warn", "A page gives a row only if")
    user.click(".tried summary")
    user.expect(".tried", f"{site.url('/desk/Elm')}: 1 item")
    user.review("draft")
    user.press("start")
    user.expect_column("Current items", "price", ["1299", "19.9"])


def test_a_draft_outlasts_other_pages_and_a_reload(user, server):
    site = stock(Site(), {"Oak": 100})
    entered = {"job": "desks", "rules": RULES, "examples": "price = 100", "max-pages": "7"}
    user.open(server, f"new?seed={site.url()}")
    for name, text in entered.items():
        user.enter(name, text)
    user.choose("repeat", "Every week")
    user.choose("weekday", "Friday")
    user.follow("Jobs")
    user.refresh()
    user.follow("New job")
    user.expect("h1", "New job")
    assert {name: user.value(name) for name in [*entered, "seeds"]} == {**entered, "seeds": site.url()}
    user.press("start")
    user.expect(card("Next run"), "Every week on Friday")

    user.open(server, "new")
    user.enter("seeds", "https://shop.test/")
    assert user.value("job") == "", "the draft of a job that has started is still there"
    user.press("discard")
    user.wait("an empty form", lambda: user.value("seeds") == "")


def test_a_name_that_exists_is_refused_with_the_reason(user, server):
    site = Site({"/": html("Hello")})
    for _ in range(2):
        user.open(server, "new")
        user.enter("job", "desks")
        user.enter("seeds", site.url())
        user.press("start")
        wait_for("the job", lambda: job_names(server))
        user.expect("main", "desks")
    user.expect("form .bad", "Nothing was started, because the job desks exists already")
    user.enter("max-pages", "3")
    user.press("start")
    user.expect("form .bad", "Name: a different job named desks already exists")
    server.call("PUT", "/v1/jobs/desks/state", {"state": "cancelled"}).ok()
    user.press("start")
    user.expect("form .bad", "Name: a cancelled job has this name")
    assert user.invalid_inputs() == ["job"]


def test_urls_over_a_budget_are_no_dead_letters(user, server):
    crawl(server, stock(Site(), DESKS), rules_text=RULES, max_pages_per_host=4)
    user.open(server)
    user.expect(card("Jobs"), "incomplete")
    assert user.column("Jobs", "Dead letters") == ["0"]
    user.open(server, "jobs/desks/activity")
    user.expect(card("Over the budget"), "9 URLs not requested")
    user.expect(".title", "4 of 13 known URLs finished, 9 over the budget")
    assert not user.find_elements(By.CSS_SELECTOR, "[data-action=redrive]")
    user.review("over-budget")
    user.follow("Raise the limit")
    user.enter("max-pages-per-host", "")
    user.press("save")
    user.follow("Result")
    user.expect(card("Verdict"), "Complete")
    user.expect(card("Count"), "12")
