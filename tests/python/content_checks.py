"""Measures `--content` on real pages, which it serves on loopback: content_checks.py BINARY CHECK DIRECTORY.

  articles   F1 of --main-content on a checkout of scrapinghub/article-extraction-benchmark
  reference  the pages of a manual with 500 words or more, of which --main-content keeps under half
  markdown   whether the Markdown of a manual, rendered again, has each page's words in order and its tables' cells

Needs lxml, markdown-it-py and pandas.
"""

import gzip
import io
import json
import re
import subprocess
import sys
import tempfile
import urllib.parse
from pathlib import Path

import lxml.html
import pandas
from markdown_it import MarkdownIt

from kit import Response, Site, cleanup

HIDDEN = "//head|//script|//style|//template|//svg|//iframe|//annotation|//*[@hidden][@hidden!='until-found']"


def contents(binary: str, directory: Path, *options: str) -> dict[str, str]:
    """The content of each HTML file below `directory`, by its path."""
    names = [str(path.relative_to(directory)) for path in sorted(directory.rglob("*.html"))]
    site = Site()
    for name in names:
        site.routes[f"/{urllib.parse.quote(name)}"] = Response((directory / name).read_bytes(), "text/html; charset=utf-8")
    base = site.url()
    with cleanup, tempfile.TemporaryDirectory() as work:
        seeds = "\n".join(base + urllib.parse.quote(name) for name in names)
        limits = ["--allow-net", "127.0.0.1/32", "--delay", "0", "--per-host", "4", "--max-depth", "0", "--quiet"]
        command = [binary, "crawl", "--seeds", "-", *limits, *options]
        subprocess.run(command, input=seeds.encode(), cwd=work, check=True, stdout=subprocess.DEVNULL)
        with Path(work, "dolomedes-out/pages.jsonl").open() as lines:
            found = {urllib.parse.unquote(it["url"].removeprefix(base)): it["content"] or "" for it in map(json.loads, lines)}
    return {name: found[name] for name in names}


def articles(binary: str, benchmark: Path) -> bool:
    sys.path.insert(0, str(benchmark))
    import evaluate

    truth = json.loads((benchmark / "ground-truth.json").read_text())
    with tempfile.TemporaryDirectory() as pages:
        for key in truth:
            Path(pages, f"{key}.html").write_bytes(gzip.decompress((benchmark / "html" / f"{key}.html.gz").read_bytes()))
        found = contents(binary, Path(pages), "--main-content")
    scores = [evaluate.string_shingle_matching(true=page["articleBody"], pred=found[f"{key}.html"]) for key, page in truth.items()]
    metrics = evaluate.metrics_from_tp_fp_fns(scores)
    print(f"{len(scores)} articles:", ", ".join(f"{name} {value:.3f}" for name, value in metrics.items()))
    return metrics["f1"] >= 0.965


def reference(binary: str, manual: Path) -> bool:
    whole, main = contents(binary, manual, "--content", "text"), contents(binary, manual, "--main-content")
    long = [name for name, text in whole.items() if len(text.split()) >= 500]
    poor = [name for name in long if 2 * len(main[name].split()) < len(whole[name].split())]
    print(f"{len(poor)} of {len(long)} long pages keep under half of their words:", *poor[:20])
    return len(poor) <= 5


def visible(html: str) -> lxml.html.HtmlElement:
    page = lxml.html.document_fromstring(f"{html}<p>".encode(), lxml.html.HTMLParser(encoding="utf-8", huge_tree=True))
    permalinks = [link for link in page.iter("a") if link.text_content().strip() in ("¶", "§", "#") and "#" in link.get("href", "")]
    for element in [*page.xpath(HIDDEN), *permalinks]:
        element.drop_tree()
    return page


def tables(page: lxml.html.HtmlElement, ignored: str) -> list[list[list[str]]]:
    """The cells that pandas reads in each data table, without empty rows and what matches `ignored`."""
    found = []
    for table in page.xpath("//table[not(.//table|.//h1|.//h2)][count(.//td|.//th) > 1][not(@role='presentation')]"):
        if not table.text_content().strip():
            continue
        # pandas would turn header cells into labels, and numbers into floats.
        for cell in table.iter("td", "th"):
            cell.tag, cell.text = "td", f"x{cell.text or ''}"
        for section in table.iter("thead"):
            section.tag = "tbody"
        frame = pandas.read_html(io.StringIO(lxml.html.tostring(table, encoding="unicode")), displayed_only=False)[0]
        rows = [[re.sub(ignored, "", cell[1:]) for cell in row] for row in frame.fillna("x").values]
        found.append([row for row in rows if "".join(row).strip()])
    return found


def markdown(binary: str, manual: Path) -> bool:
    renderer = MarkdownIt("commonmark", {"maxNesting": 200}).enable(["table", "strikethrough"])
    pages, table_count, losing, moving = contents(binary, manual, "--content", "markdown"), 0, [], []
    for name, content in pages.items():
        original, again = visible((manual / name).read_text(errors="replace")), visible(renderer.render(content))
        # Cells that span several places are repeated, so the page must be a subsequence.
        rendered = iter("".join(again.text_content().split()))
        if not all(character in rendered for character in "".join(original.text_content().split())):
            losing.append(name)
        # In a cell, the markers of a list are text.
        ignored = r"[\s\d.-]+" if original.xpath("//td//li|//th//li") else r"\s+"
        expected, seen = tables(original, ignored), tables(again, ignored)
        table_count += len(expected)
        if expected != seen:
            moving.append(name)
    print(f"{len(losing)} of {len(pages)} pages lose or reorder text:", *losing[:10])
    print(f"{len(moving)} pages have a table that differs, of {table_count} tables:", *moving[:10])
    return not losing and not moving


def main() -> int:
    checks = {"articles": articles, "reference": reference, "markdown": markdown}
    if len(sys.argv) != 4 or sys.argv[2] not in checks:
        sys.exit(__doc__)
    return int(not checks[sys.argv[2]](str(Path(sys.argv[1]).resolve()), Path(sys.argv[3])))


if __name__ == "__main__":
    sys.exit(main())
