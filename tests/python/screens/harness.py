"""A user of the dashboard in headless Chromium, and the shops and jobs that its tests share."""

from collections.abc import Callable
from pathlib import Path

from selenium.common import exceptions
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.remote.webelement import WebElement
from selenium.webdriver.support.select import Select

from dashboard import Browser, card
from kit import Node, Response, Site, html, links, wait_for

MARKUP = '<img src=/ran onerror="window.ran=1"><script>window.ran=1</script>'
RULES = "rules: [{name: desk, match: {url: /desk/}, key: [name], fields: {name: {css: h1}, price: {css: b, type: number}}}]"
SETTINGS = "Seeds, limits and schedule"
DESKS = {f"Desk{number}": 100 + 7 * number for number in range(12)}
NOT_READY = (
    exceptions.ElementClickInterceptedException,
    exceptions.ElementNotInteractableException,
    exceptions.NoSuchElementException,
    exceptions.StaleElementReferenceException,
)


class User(Browser):
    def use(self, locator: tuple[str, str], action: Callable[[WebElement], None]) -> None:
        """Waits for the element, and finds it again if an update has replaced or moved it."""

        def attempt() -> bool:
            try:
                action(self.find_element(*locator))
            except NOT_READY:
                return False
            return True

        self.wait(locator[1], attempt)

    def click(self, selector: str) -> None:
        self.use((By.CSS_SELECTOR, f"{selector}:not(:disabled, [aria-busy])"), WebElement.click)

    def press(self, name: str) -> None:
        self.click(f"button[name={name}]")

    def follow(self, text: str) -> None:
        self.use((By.LINK_TEXT, text), WebElement.click)

    def open_tab(self, label: str, title: str) -> None:
        self.follow(label)
        self.expect(card(title), title)

    def enter(self, name: str, text: str) -> None:
        keys = [Keys.CONTROL, "a", Keys.NULL, Keys.DELETE, text]
        self.use((By.NAME, name), lambda element: element.send_keys(*keys))

    def choose(self, name: str, label: str) -> None:
        self.use((By.NAME, name), lambda element: Select(element).select_by_visible_text(label))

    def value(self, name: str) -> str:
        return self.execute_script("return document.getElementsByName(arguments[0])[0]?.value", name)

    def invalid_inputs(self) -> list[str]:
        return self.execute_script("return [...document.querySelectorAll('[aria-invalid]')].map((it) => it.name)")

    def column(self, title: str, heading: str) -> list[str]:
        """The cells of a column in a card's table, from the top."""
        script = "return [...document.querySelectorAll(arguments[0])].map((row) => [...row.cells].map((cell) => cell.innerText))"
        headings, *rows = self.execute_script(script, f"{card(title)} tr") or [[heading]]
        return [row[headings.index(heading)] for row in rows]

    def expect_column(self, title: str, heading: str, cells: list[str]) -> None:
        self.wait(f"{cells} under {heading}", lambda: sorted(self.column(title, heading)) == sorted(cells))

    def open(self, server: Node, path: str = "") -> None:
        self.get(f"{server.url}/#/{path}")

    def expect_rows(self, rows: int) -> None:
        script = "return document.querySelectorAll('.results:not([aria-busy]) tbody tr').length"
        self.wait(f"{rows} rows", lambda: self.execute_script(script) == rows)

    def await_polls(self) -> None:
        script = "return performance.getEntriesByName(new URL('api/overview', location).href).length"
        self.execute_script("performance.clearResourceTimings()")
        self.wait("two polls", lambda: self.execute_script(script) >= 2)

    def download(self, directory: Path, file: str) -> Path:
        path = directory / file
        self.press(path.suffix[1:])
        self.wait(file, lambda: path.exists() and path.stat().st_size and not any(directory.glob("*.crdownload")))
        return path

    def review(self, state: str) -> None:
        assert not self.find_elements(By.CSS_SELECTOR, "main script, main img"), f"crawled text became markup in {state}"
        assert not self.execute_script("return window.ran"), f"crawled markup ran in {state}"
        super().review(state)


def stock(site: Site, prices: dict[str, object], *other_links: str, design: str = "<h1>{}</h1><b>{}</b>") -> Site:
    pages = {f"/desk/{name}": html(design.format(name, price), name) for name, price in prices.items()}
    site.routes = {**pages, "/": html(links(*pages, *other_links), "Shop"), "/login": Response("", "text/html", 401)}
    return site


def submit(server: Node, *sites: Site, name: str = "desks", **options: object) -> None:
    """The names of options have underscores for dashes."""
    body = {"seeds": [site.url() for site in sites], "options": {key.replace("_", "-"): value for key, value in options.items()}}
    server.call("PUT", f"/v1/jobs/{name}", body).ok()


def wait_for_end(server: Node, name: str = "desks", after: int = -1) -> None:
    """`after` is the number of pages that the job had before this round."""

    def has_ended() -> bool:
        job = server.get(f"/v1/jobs/{name}")
        return job["state"] == "finished" and job["counts"]["pages"] > after

    wait_for(f"the end of {name}", has_ended)


def crawl(server: Node, *sites: Site, name: str = "desks", **options: object) -> None:
    submit(server, *sites, name=name, **options)
    wait_for_end(server, name)


def run_again(server: Node) -> None:
    pages = server.get("/v1/jobs/desks")["counts"]["pages"]
    assert server.call("POST", "/v1/jobs/desks/refresh", {}).ok()["started"]
    wait_for_end(server, after=pages)
