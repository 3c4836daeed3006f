"""`rules repair` after real redesigns: this project's manual under five Sphinx and MkDocs themes. Part of `tests/run --long`."""

import json
import shutil
import subprocess
from itertools import permutations
from pathlib import Path

import pytest

from kit import NOT_FOUND, Response, Site, dolomedes, temporary_directory
from render.harness import LOCAL, crawl, rule_file

TOOLS = Path.home() / ".cache/dolomedes-themes/bin"
MANUAL = sorted(path for path in (Path(__file__).parents[2] / "docs").glob("*.md") if path.stem != "commands")
# The element that holds each theme's text.
THEMES = {
    "alabaster": "div.body",
    "furo": "article#furo-main-content",
    "sphinx_rtd_theme": "div.rst-content",
    "mkdocs": "div.col-md-9",
    "material": "article.md-content__inner",
}


def build(theme):
    root = temporary_directory()
    (root / "docs").mkdir()
    for path in MANUAL:
        shutil.copy(path, root / "docs")
    if theme in ("mkdocs", "material"):
        settings = {"site_name": "Manual", "use_directory_urls": False, "theme": {"name": theme}}
        (root / "mkdocs.yml").write_text(json.dumps(settings))
        command = [TOOLS / "mkdocs", "build", "--quiet"]
    else:
        (root / "docs/index.md").write_text("# Manual\n```{toctree}\n:glob:\n*\n```")
        (root / "docs/conf.py").write_text(f"extensions = ['myst_parser']; smartquotes = False; html_theme = '{theme}'")
        command = [TOOLS / "sphinx-build", "--silent", "docs", "site"]
    subprocess.run(command, cwd=root, check=True)
    return root / "site"


def rules(theme):
    """As a user would write them for one theme."""
    text = THEMES[theme]
    heading = "^(.+?)\\s*[¶\uf0c1]?$"
    fields = {
        "title": {"css": f"{text} h1", "regex": heading},
        "section": {"css": f"{text} h2", "regex": heading},
        "introduction": {"css": f"{text} h1 + p"},
        "code": {"css": f"{text} pre"},
        "column": {"css": f"{text} th"},
    }
    return rule_file({"name": "page", "fields": fields})


@pytest.mark.timeout(1800)
def test_most_fields_are_restored_and_none_is_wrong():
    sites = {theme: build(theme) for theme in THEMES}
    shown = []

    def answer(request):
        path = sites[shown[-1]] / request.path.lstrip("/")
        return Response(path.read_bytes(), "text/html; charset=utf-8") if path.is_file() else NOT_FOUND

    site = Site(default=answer)
    urls = [site.url(f"/{path.stem}.html") for path in MANUAL]

    def items(theme, file):
        shown.append(theme)
        result = crawl(*urls, "--max-depth", "0", "--rules", file)
        return result.out, {item["url"]: item["data"] for item in result.items()}

    truth = {theme: items(theme, rules(theme)) for theme in THEMES}
    restored, refused, wrong = [], [], []
    for old, new in permutations(THEMES, 2):
        shown.append(new)
        repaired = temporary_directory() / "repaired.yaml"
        command = ["rules", "repair", rules(old), truth[old][0], "--write", repaired, "--pages", "10", "--delay", "0"]
        for field in json.loads(dolomedes(*command, "--json", *LOCAL).finish(None).stdout)["fields"]:
            refused += [] if field["repaired"] else [(old, new, field["field"], field["reason"])]
        found = items(new, repaired)[1]
        for name in {"title", "section", "introduction", "code", "column"} - {it[2] for it in refused if it[:2] == (old, new)}:
            # Six of these pages were neither learnt from nor checked.
            pairs = [(found.get(url, {}).get(name), truth[new][1][url][name]) for url in urls]
            differences = [pair for pair in pairs if pair[0] != pair[1]]
            (wrong if differences else restored).append((old, new, name, differences[:1], repaired))
    print(f"{len(restored)} restored, {len(refused)} refused, {len(wrong)} wrong", *refused, *wrong, sep="\n")
    assert wrong == [] and len(restored) >= 4 * len(refused)
