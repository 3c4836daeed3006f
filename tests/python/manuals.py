"""`check` and `download` on sites that MkDocs, Sphinx and Docusaurus have built, beside lychee. Part of `tests/run --long`."""

import json
import mimetypes
import re
import subprocess
import tempfile
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest
from selenium import webdriver

from kit import NOT_FOUND, Response, Site, cleanup, temporary_directory
from tasks.harness import Folder

THEMES = Path.home() / ".cache/dolomedes-themes/bin"
TOOLS = Path.home() / ".cache/dolomedes-manuals"
MANUAL = Path(__file__).parents[2] / "docs"
PAGES = ["cookbook", "crawling", "guarantees", "output", "completeness"]
# Each generator writes these into one page as they are.
PLANTED = """
<p><a href="/lost.html">a</a> <a href="/lost/">b</a> <a href="/#nowhere">c</a> <a href="#neither">d</a> <img src="/lost.png" alt="e" /></p>
"""
FAULTS = {"/lost.html", "/lost/", "#nowhere", "#neither", "/lost.png"}


def sources():
    """Pages of this project's manual without their links to other files, by name."""
    texts = {name: re.sub(r"\[([^\]]*)\]\((?!#)[^)]*\)", r"\1", (MANUAL / f"{name}.md").read_text()) for name in PAGES}
    return texts | {"index": "# Manual\n\nIts first page.\n\n" + "".join(f"- [{name}]({name}.md)\n" for name in PAGES) + PLANTED}


def build(generator):
    root = temporary_directory()
    if generator == "docusaurus":
        # It finds its packages in the directories above.
        root = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=TOOLS)))
    (root / "docs").mkdir()
    for name, text in sources().items():
        (root / f"docs/{name}.md").write_text(text)

    if generator == "mkdocs":
        settings = {"site_name": "Manual", "theme": {"name": "material", "font": False}}
        (root / "mkdocs.yml").write_text(json.dumps(settings))
        command = [THEMES / "mkdocs", "build", "--quiet"]
    elif generator == "sphinx":
        with open(root / "docs/index.md", "a") as index:
            index.write("\n```{toctree}\n:glob:\n*\n```")
        (root / "docs/conf.py").write_text("extensions = ['myst_parser']; myst_heading_anchors = 4; smartquotes = False; html_theme = 'furo'")
        command = [THEMES / "sphinx-build", "--silent", "docs", "site"]
    else:
        settings = {"title": "Manual", "url": "https://manual.test", "baseUrl": "/", "onBrokenLinks": "ignore", "onBrokenAnchors": "ignore"}
        settings |= {"markdown": {"format": "md"}, "presets": [["classic", {"docs": {"routeBasePath": "/"}, "blog": False, "sitemap": False}]]}
        (root / "docusaurus.config.js").write_text(f"module.exports = {json.dumps(settings)}")
        (root / "package.json").write_text("{}")
        command = [TOOLS / "node_modules/.bin/docusaurus", "build", "--out-dir", "site"]
    subprocess.run(command, cwd=root, check=True, stdout=subprocess.DEVNULL)
    return root / "site"


def serve(root):
    def answer(request):
        path = root / unquote(request.path).lstrip("/")
        path = path / "index.html" if path.is_dir() else path
        return Response(path.read_bytes(), mimetypes.guess_type(path)[0] or "text/plain") if path.is_file() else NOT_FOUND

    return Site(default=answer)


def faults(urls, root):
    """The planted form of each URL."""
    parts = (urlsplit(url) for url in urls)
    return {f"#{it.fragment}" if it.fragment else it.path.removeprefix(str(root)) for it in parts}


def lychee(root):
    command = [TOOLS / "lychee/bin/lychee", "--offline", "--include-fragments", "--no-progress", "--format", "json"]
    done = subprocess.run([*command, "--root-dir", root, "--index-files", "index.html", f"{root}/**/*.html"], capture_output=True, check=False)
    return faults((it["url"] for found in json.loads(done.stdout)["error_map"].values() for it in found), root)


def failed_requests(pages):
    options = webdriver.ChromeOptions()
    for flag in "--headless", "--no-sandbox", "--disable-background-networking", "--host-resolver-rules=MAP * ~NOTFOUND":
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"performance": "ALL"})
    asked, failed = {}, set()
    with webdriver.Chrome(options, webdriver.ChromeService("/usr/bin/chromedriver")) as browser:
        for page in pages:
            browser.get(page.as_uri())
            for entry in browser.get_log("performance"):
                event = json.loads(entry["message"])["message"]
                details = event["params"]
                # What a script asks for is no static asset.
                if event["method"] == "Network.requestWillBeSent" and details["initiator"]["type"] != "script":
                    asked[details["requestId"]] = details["request"]["url"]
                elif event["method"] == "Network.loadingFailed" and not details.get("canceled"):
                    failed.add(details["requestId"])
    assert len(asked) > len(pages)
    return {urlsplit(url).path for number, url in asked.items() if number in failed}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("generator", ["mkdocs", "sphinx", "docusaurus"])
def test_check_and_download(generator):
    root, folder = build(generator), Folder()
    site = serve(root)
    for start in root, site.url():
        found = json.loads(folder.fetch("check", start, "--offline", "--json", code=1).stdout)
        assert faults((link["url"] for link in found["broken"]), root) == FAULTS and not found["unverified"]
    assert {it.rstrip("/") for it in lychee(root)} == {it.rstrip("/") for it in FAULTS}

    only_here = ["--exclude", r"^https?://[a-z]"]
    folder.fetch("download", site.url(), "-o", "copy", "--strict", *only_here)
    pages = [folder.path / "copy" / name for name in folder.files("copy") if name.endswith(".html")]
    assert len(pages) > len(PAGES) and failed_requests(pages) == {"/lost.png"}

    folder.fetch("download", site.url(), "-o", "text", "--as", "markdown", "--strict", *only_here)
    texts = {name.split("/")[0].removesuffix(".md"): text.decode() for name, text in folder.files("text").items()}
    for name in PAGES:
        prose = re.sub(r"(?s)```.*?```", "", sources()[name])
        for heading in re.findall(r"(?m)^#+ .*", prose):
            assert heading in texts[name].splitlines(), (name, heading)
