"""What a user can do on the page without a terminal: sites, seeds, previews, missing items and a long list of jobs."""

from dashboard import card
from kit import Gate, Response, Site, contains, html
from screens.harness import DESKS, RULES, SETTINGS, crawl, run_again, stock, submit, wait_for_end


def test_only_the_held_round_that_was_reviewed_is_accepted(user, server):
    def keep(count):
        stock(shrinking, dict(list(DESKS.items())[:count]))
        run_again(server)

    sound, shrinking = stock(Site(), DESKS), stock(Site(), DESKS)
    name = f"127.0.0.1:{shrinking.port}"
    crawl(server, sound, shrinking, rules_text=RULES)
    keep(3)
    user.open(server, "jobs/desks")
    user.expect(card("Missing from the result"), "Look at the held round")
    contains(user.text("main"), but_not=["--", "dolomedes "])
    user.review("held")
    user.follow("Review the sites")
    user.expect_column("Sites", "State", ["held", "published"])
    user.review("sites")
    user.follow(name)
    user.expect(card("Held round"), "Round 2: 9 gone")
    assert len(user.column("Held round", "Change")) == 9
    contains(user.text(card("Held round")), "name: Desk11 · price: 177", but_not=["Desk2"])
    user.review("held-round")

    keep(2)
    server.call("POST", "/v1/jobs/desks/sites/accept", {"sites": [name], "round": 2}).refused(409, "now round 3")
    user.expect(card("Held round"), "Round 3: 10 gone")
    user.press("accept")
    user.expect(f"{card(name)} .badge", "published")
    user.follow("Result")
    user.expect(card("Verdict"), "Complete")
    user.expect(card("Count"), "14")


def test_seeds_exclusions_and_retention_are_edited(user, server):
    old, new = stock(Site(), {"Oak": 100}), stock(Site(), {"Elm": 200, "Ash": 300})
    body = {"seeds": [old.url("/?token=secret")], "options": {"rules-text": RULES, "exclude": ["Ash", "Teak"]}}
    server.call("PUT", "/v1/jobs/desks", body).ok()
    wait_for_end(server)
    user.open(server, "jobs/desks/settings")
    user.enter("seeds", old.url("/other?token=REDACTED"))
    user.press("save")
    user.expect("form .bad", "Seeds: a new seed contains REDACTED")
    user.enter("seeds", new.url())
    user.enter("keep", "30")
    user.click("[name='exclusion Ash']")
    user.click("[name=drop-excluded]")
    user.press("save")
    user.expect(f"{card(SETTINGS)} .good", "Saved")
    job = server.get("/v1/jobs/desks")
    assert (job["seeds"], job["options"]["keep"], job["options"]["exclude"]) == ([new.url()], 30, ["Teak"])

    old.log.clear()
    wait_for_end(server)
    user.press("again")
    user.follow("Result")
    user.expect_column("Current items", "name", ["Elm", "Ash"])
    assert not old.log


def test_a_history_does_not_call_its_oldest_kept_value_new(user, server):
    site = stock(Site(), {"Oak": 100})
    crawl(server, site, rules_text=RULES, keep=2)
    user.open(server, "jobs/desks")
    user.expect(card("Last changes"), "Changes show from the second round on")
    for price in range(101, 106):
        stock(site, {"Oak": price})
        run_again(server)

    user.wait("the removal of old rounds", lambda: server.get("/v1/jobs/desks/rounds")["history"][0]["round"] > 1)
    user.open(server, f"jobs/desks/history?item={site.url('/desk/Oak')}")
    user.expect(card("History"), "104 → 105")
    assert user.column("History", "Change")[-1] == "oldest kept"


def test_typed_items_have_a_preview(user, server):
    product = '{"@context": "https://schema.org", "@type": "Product", "name": "Oak desk", "offers": {"price": "349.00", "priceCurrency": "EUR"}}'
    site = Site({"/": html("<h1>Oak desk</h1>", head=f'<script type="application/ld+json">{product}</script>')})
    user.open(server, "new")
    user.enter("seeds", site.url())
    user.choose("extract", "Products")
    user.press("preview")
    user.expect(".preview table", "Oak desk")
    assert user.column("Rules", "price") == ["349"]


def test_why_explains_a_page_without_an_item(user, server):
    site = stock(Site(), {"Oak": 100}, "/about", "/desk/empty", "/desk/broken")
    site.routes |= {"/about": html("About us"), "/desk/empty": html("Nothing here"), "/desk/broken": Response("", "text/html", 500)}
    crawl(server, site, rules_text=RULES, max_attempts=1)
    user.open(server, "jobs/desks/why")
    for path, text in [
        ("/desk/Oak", "1 current item comes from this page"),
        ("/about", "no rule's match covers this URL"),
        ("/desk/empty", "Rule desk applies to this page, but has found no item there"),
    ]:
        user.enter("url", f"{site.url(path)}\n")
        user.expect(".answer", text)
    user.review("why-no-item")
    user.enter("url", "/desk/Oak\n")
    user.expect(".answer", "1 current item comes from this page")
    user.enter("url", f"{site.url('/desk/empty')}\n")
    user.follow("Preview the rules")
    user.expect(".preview:not(.report)", f"on {site.url('/desk/empty')}")

    site.routes["/desk/broken"] = html("<h1>Mended</h1><b>5</b>")
    user.open(server, f"jobs/desks/why?url={site.url('/desk/broken')}")
    user.click(".answer [data-action=redrive]")
    user.follow("Result")
    user.expect(card("Current items"), "Mended")


def test_sixty_jobs_are_filtered_and_sorted_by_verdict(user, server):
    def names():
        return [cell.splitlines()[0] for cell in user.column("Jobs", "Job")]

    site = Site({"/": html("Hello")})
    closed = stock(Site(), {}, "/private")
    closed.routes["/private"] = Response("", "text/html", 403)
    crawl(server, closed, name="closed")
    for number in range(57):
        submit(server, site, name=f"sound-{number}")
    submit(server, site, name="waiting", node_label=["rack=none"])
    submit(server, Site({"/": Gate(html("Late"))}), name="paused")
    server.call("PUT", "/v1/jobs/paused/state", {"state": "paused"}).ok()

    user.open(server)
    user.expect_column("Jobs", "Verdict", ["complete"] * 57 + ["incomplete"] + ["no shortfall so far"] * 2)
    user.choose("job-order", "Worst verdict first")
    assert names()[:3] == ["closed", "paused", "waiting"]
    user.expect(card("Jobs"), "rack=none")
    user.review("jobs-by-verdict")
    user.choose("job-verdict", "incomplete")
    user.await_polls()
    assert user.column("Jobs", "Job") == ["closed\nthe server refuses access"]
    user.choose("job-verdict", "Any verdict")
    user.follow("waiting")
    user.expect(".title .badge", "waiting")
    user.expect(".problems", "rack=none")
