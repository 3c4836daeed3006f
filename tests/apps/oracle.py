"""A Playwright crawler that finds an application's routes and their text. It shares no code with Dolomedes."""

from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import urldefrag

from playwright.sync_api import Page, sync_playwright  # type: ignore[import-not-found]

LOOPBACK_ONLY = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"

WAIT_FOR_QUIET_DOM = """() => new Promise(resolve => {
    let timer = setTimeout(resolve, 1000);
    new MutationObserver(() => { clearTimeout(timer); timer = setTimeout(resolve, 1000); })
        .observe(document, {subtree: true, childList: true, characterData: true});
})"""

# `--content text` knows no CSS. Without styles and with nothing hidden, the browser's layout separates words by the
# same information: the element names.
UNSTYLED_TEXT = """() => {
    document.querySelectorAll("script, style, link, template, noscript, svg").forEach(element => element.remove());
    document.adoptedStyleSheets = [];
    for (const element of document.querySelectorAll("*")) {
        element.removeAttribute("style");
        element.removeAttribute("hidden");
        if (element.localName === "details") element.open = true;
    }
    return document.body.innerText;
}"""


@dataclass(frozen=True)
class Text:
    visible: str
    unstyled: str
    is_html: bool = True


def page_url(link: str, current: str, ids: set[str]) -> str:
    """The URL of the page that a link leads to: only `#/` and `#!` fragments count, unless they are in-page anchors."""
    route, _, anchor = link.partition("?id=")
    if anchor in ids and route.removesuffix("#/") == current.partition("?id=")[0].removesuffix("#/"):
        return current
    document, fragment = urldefrag(link)
    return link if fragment.startswith(("/", "!")) and fragment != "/" else document


def read(page: Page, url: str, ready: str) -> tuple[Text, list[str]]:
    response = page.goto(url, wait_until="networkidle")
    if not response.headers["content-type"].startswith("text/html"):
        return Text(response.text(), response.text(), is_html=False), []
    page.wait_for_selector(ready)
    page.evaluate(WAIT_FOR_QUIET_DOM)
    ids = set(page.eval_on_selector_all("[id]", "elements => elements.map(element => element.id)"))
    links = page.eval_on_selector_all("a[href]", "elements => elements.map(element => element.href)")
    visible = page.inner_text("body")
    return Text(visible, page.evaluate(UNSTYLED_TEXT)), [page_url(link, url, ids) for link in links]


def crawl(browser_path: str, start: str, ready: str) -> Iterator[tuple[str, Text]]:
    """Loads each route in a new context. `ready` selects an element that every complete page has."""
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=browser_path, args=[LOOPBACK_ONLY])
        urls = [start]
        for url in urls:
            with browser.new_context() as context:
                text, links = read(context.new_page(), url, ready)
            urls += [link for link in dict.fromkeys(links) if link.startswith(start) and link not in urls]
            yield url, text
        browser.close()
