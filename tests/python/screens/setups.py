"""The dashboard with other programs: an HTTPS proxy, a database that fails, a spreadsheet reader, and the clock's changes."""

import json
import socket
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

import openpyxl

from dashboard import card
from kit import HTTP, Child, Cluster, Node, Site, contains, free_port, html, links, temporary_directory, write_file
from screens.harness import DESKS, RULES, crawl, stock
from tables.harness import Postgres


def allow_downloads(user):
    directory = temporary_directory()
    user.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(directory)})
    return directory


def start_proxy(upstream):
    """Serves `upstream` over HTTPS below /crawler/, and returns that URL."""

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    port = free_port()
    key, certificate = (temporary_directory() / name for name in ["key.pem", "cert.pem"])
    Child(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy -keyout".split(), key, "-out", certificate).finish()
    config = f"""{{
        admin off
        auto_https off
    }}
    https://:{port} {{
        bind 127.0.0.1
        tls {certificate} {key}
        handle_path /crawler/* {{
            reverse_proxy {upstream}
        }}
    }}"""
    home = {"XDG_DATA_HOME": str(temporary_directory()), "XDG_CONFIG_HOME": str(temporary_directory())}
    proxy = Child("caddy", "run", "--adapter", "caddyfile", "--config", write_file("Caddyfile", config), environment=home)
    proxy.wait_for("the proxy", is_listening)
    return f"https://127.0.0.1:{port}/crawler/"


def test_a_job_runs_behind_an_https_proxy(user):
    server = Node("--allow-net", "127.0.0.1/32", "--delay", "1ms", "--browser", "none", "--require-token", command="serve")
    downloads = allow_downloads(user)
    user.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
    user.get(start_proxy(server.http_address))
    user.sign_in((server.data / "operator.token").read_text().strip())
    user.follow("New job")
    user.enter("job", "desks")
    user.enter("seeds", stock(Site(), {"Oak": 100}).url())
    user.enter("rules", RULES)
    user.press("start")
    user.expect(card("Verdict"), "Complete")
    user.expect(card("Current items"), "Oak")
    assert json.loads(user.download(downloads, "desks-current.jsonl").read_text())["data"] == {"name": "Oak", "price": 100}

    server.kill()
    user.expect(".alerts", "Connection lost")
    user.expect(card("Verdict"), "Unknown")


def test_a_failing_sink_shows_until_it_has_caught_up(user):
    database, site = Postgres(), stock(Site(), DESKS)
    cluster = Cluster(1, HTTP, "--browser", "none")
    flags = ["--seed", site.url(), "--allow-net", "127.0.0.1/32", "--delay", "0", "--rules", write_file("rules.yaml", RULES)]
    cluster("job", "submit", "--name", "desks", *flags, "--sink", database.url, "--wait")
    database.stop()
    stock(site, {name: price + 1 for name, price in DESKS.items()})
    cluster("job", "refresh", "desks")

    user.open(cluster.nodes[0])
    user.expect(f"{card('Jobs')} .badge.bad", "waiting for a sink")
    user.follow("1 warning")
    user.expect(f"{card('Health check')} .warn", "wait for sink postgres://")
    user.open(cluster.nodes[0], "jobs/desks/activity")
    user.expect(card("Sinks"), "failing")
    contains(user.page_source, but_not=[database.PASSWORD])
    user.review("sink-failing")

    database.start()
    user.expect(".title .badge", "finished")
    user.follow("Result")
    user.expect(card("Verdict"), "Complete")
    user.wait("the new prices", lambda: database.sql("SELECT min(price) FROM items_desk").strip() == "101")


def next_change(zone, is_forward):
    """The next day, from the day after tomorrow, on which the clocks go forward or back."""
    day = datetime.now(zone).replace(hour=0, minute=0, second=0, microsecond=0) + timedelta(days=2)
    while (day + timedelta(days=1)).utcoffset() - day.utcoffset() != timedelta(hours=1 if is_forward else -1):
        day += timedelta(days=1)
    return day


def test_a_schedule_keeps_its_local_time_across_daylight_saving(user, server):
    now = datetime.now(UTC)
    user.execute_cdp_cmd("Emulation.setTimezoneOverride", {"timezoneId": "Europe/Berlin"})
    crawl(server, Site({"/": html("Hello")}))
    zone, tried = ZoneInfo("Europe/Berlin"), 0
    # The day after each change, the gap in spring, and the first of the two hours in autumn.
    for is_forward, days, time, shown in [(True, 1, "0 6", "06:00 CEST"), (True, 0, "30 2", "03:00 CEST"), (False, 1, "0 6", "06:00 CET"), (False, 0, "30 2", "02:30 CEST")]:
        day = next_change(zone, is_forward) + timedelta(days=days)
        # Such an expression has no year, so it would mean an earlier day.
        if day - now > timedelta(days=360):
            continue
        user.open(server, "jobs/desks/settings")
        user.choose("repeat", "Custom (cron)")
        user.enter("schedule", f"{time} {day.day} {day.month} *")
        assert user.value("timezone") == "Europe/Berlin"
        user.press("save")
        user.expect("form .good", "Saved")
        user.follow("Result")
        user.expect(card("Next run"), f"{day.day} {day:%b %Y}, {shown}")
        tried += 1
    assert tried >= 2


def test_a_downloaded_workbook_has_the_rows_with_their_types(user, server):
    names = {"=1+1": 100.5, "Büro 日本": 200, "007": 300, "x" * 40_000: 400}
    site = Site({f"/desk/{at}": html(f"<h1>{name}</h1><b>{price}</b>") for at, (name, price) in enumerate(names.items())})
    site.routes["/"] = html(links(*site.routes))
    crawl(server, site, rules_text=RULES.replace("key: [name], ", ""))
    downloads = allow_downloads(user)
    user.open(server, "jobs/desks")
    user.expect(card("Count"), "4")
    sheet = openpyxl.load_workbook(user.download(downloads, "desks-current.xlsx"))["desk"]
    user.expect(f"{card('Current items')} .warn", "cut the end off 1 long value")

    headings, *rows = sheet.iter_rows()
    columns = [[cell.value for cell in headings].index(name) for name in ["name", "price"]]
    cells = [[row[at] for at in columns] for row in rows]
    assert {name.value[:100]: price.value for name, price in cells} == {name[:100]: price for name, price in names.items()}
    assert {(name.data_type, price.data_type) for name, price in cells} == {("s", "n")}
