"""Drives the dashboard of a secure three-node cluster in headless Chromium.

Usage: dashboard.py URL TITLE, with READ_TOKEN and WRITE_TOKEN in the environment. The job `shop` is crawling pages
titled TITLE and has dead letters. The caller kills nodes when this script prints a request for it.
With DOLOMEDES_SCREENSHOTS set to a directory, a screenshot of each state is saved there.
"""

import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

from selenium import webdriver
from selenium.common.exceptions import TimeoutException
from selenium.webdriver.common.by import By
from selenium.webdriver.support.wait import WebDriverWait

TIMEOUT_SECONDS = 50
DESKTOP, PHONE = 1360, 375


def program(name: str) -> str:
    return shutil.which(name) or sys.exit(f"{name} is not on PATH; install chromium and chromium-driver")


def card(title: str) -> str:
    return f"section[aria-label='{title}']"


class Browser(webdriver.Chrome):
    def __init__(self) -> None:
        options = webdriver.ChromeOptions()
        options.binary_location = program("chromium")
        options.add_argument("--headless")
        options.add_argument("--no-first-run")
        for feature in ["gpu", "quic", "background-networking", "component-update", "sync", "dev-shm-usage"]:
            options.add_argument(f"--disable-{feature}")
        options.add_argument("--no-proxy-server")
        options.add_argument("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
        if os.geteuid() == 0:
            options.add_argument("--no-sandbox")
        options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
        super().__init__(options, webdriver.ChromeService(program("chromedriver")))
        self.resize(DESKTOP)

    def resize(self, width: int, height: int = 700) -> None:
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def text(self, selector: str) -> str:
        return self.execute_script("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        try:
            WebDriverWait(self, TIMEOUT_SECONDS, 0.1).until(lambda _: condition())
        except TimeoutException:
            sys.exit(f"the page shows:\n{self.text('body')}\ntimed out waiting for {what}")

    def expect(self, selector: str, text: str) -> None:
        self.wait(f"{text!r} in {selector}", lambda: text in self.text(selector))

    def click(self, selector: str) -> None:
        self.wait(selector, lambda: self.text(f"{selector}:not(:disabled)"))
        self.find_element(By.CSS_SELECTOR, selector).click()

    def sign_in(self, token: str) -> None:
        self.expect("h1", "Sign in")
        self.find_element(By.ID, "token").send_keys(f"{token}\n")

    def review(self, state: str) -> None:
        """Checks that the page fits a phone and a desktop."""
        for width in [PHONE, DESKTOP]:
            self.resize(width)
            root = self.find_element(By.TAG_NAME, "html")
            assert root.get_property("scrollWidth") <= width, f"{state} is wider than {width} px"
            if directory := os.environ.get("DOLOMEDES_SCREENSHOTS"):
                self.resize(width, root.get_property("scrollHeight"))
                Path(directory, f"{state}-{width}.png").write_bytes(self.get_screenshot_as_png())


def view_as_reader(browser: Browser, title: str) -> None:
    browser.sign_in("wrong")
    browser.expect("form .bad", "token")
    browser.review("sign-in")
    browser.sign_in(os.environ["READ_TOKEN"])
    browser.expect(".top", "3 nodes healthy")
    browser.review("cluster")
    browser.click("a[href='#/jobs/shop']")
    browser.expect(card("Verdict"), "so far")
    browser.click("a[href='#/jobs/shop/activity']")
    for name, text in [
        ("Recent pages", title),
        ("Recent items", title),
        ("Errors by cause", "status_500"),
        ("Dead letters", "/flaky"),
        ("Slowest hosts", "a.shop.test"),
        ("Blocked hosts", "closed.test"),
        ("Sinks", "files"),
    ]:
        browser.expect(card(name), text)
    browser.wait("four charts", lambda: len(browser.find_elements(By.CSS_SELECTOR, ".plot:has(.line)")) == 4)
    assert not browser.find_elements(By.CSS_SELECTOR, "main script, main img"), "crawled text became markup"
    assert browser.title == "shop · Dolomedes"
    assert not browser.find_elements(By.CSS_SELECTOR, "main button:enabled"), "a reader is offered an action"
    browser.review("job")
    browser.click("[data-action=signOut]")


def steer_through_failover(browser: Browser, title: str) -> None:
    def pages() -> int:
        return int(browser.text(".title .sub").split()[0].replace(",", ""))

    browser.sign_in(os.environ["WRITE_TOKEN"])
    browser.click("[data-action=pause]")
    browser.expect(".title .badge", "paused")
    browser.click("[data-action=resume]")
    browser.expect(".title .badge", "site failing")
    browser.expect(".problems", "closed.test")
    print("kill the leader", flush=True)
    browser.expect(".alerts", "Degraded")
    browser.expect(card("Nodes"), "no answer")
    before = pages()
    browser.wait("more pages", lambda: pages() > before)
    browser.click("[data-action=redrive]")
    browser.expect(".toast", "URLs queued again")
    browser.expect(card("Dead letters"), "No URL has failed")
    browser.expect(card("Recent pages"), title)
    browser.review("failover")


def watch_outage(browser: Browser) -> None:
    browser.click("a[href='#/cluster']")
    print("kill a second node", flush=True)
    browser.expect(".alerts", "No quorum")
    browser.expect(card("Raft groups"), "no quorum")
    assert browser.text(card("Nodes")).count("down for") == 2
    browser.review("no-quorum")
    print("kill the last node", flush=True)
    browser.expect(".alerts", "Connection lost")
    browser.review("disconnected")


def main(url: str, title: str) -> None:
    with Browser() as browser:
        browser.get(url)
        view_as_reader(browser, title)
        steer_through_failover(browser, title)
        watch_outage(browser)
        problems = [entry for entry in browser.get_log("browser") if entry["source"] != "network"]
        assert not problems, f"script errors or CSP violations: {problems}"


if __name__ == "__main__":
    main(*sys.argv[1:])
