"""Reads sets of saved pages, each in its own layout. The sets are not in the repository."""

import gzip
import hashlib
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

# For each field, the values that are right. An empty list says that the page has none.
Labels = dict[str, list[Any]]


@dataclass
class Page:
    set: str
    path: Path
    url: str
    kind: str
    labels: Labels = field(default_factory=dict)
    # Whether it is read without its markup, which then gives its labels.
    is_stripped: bool = False

    @property
    def site(self) -> str:
        """One name for all countries and subdomains of a site."""
        host = urlsplit(self.url).hostname or ""
        return re.sub(r"(\.(co|com|org|net|gov|ac|or|ne))?\.\w+$", "", host).rpartition(".")[2]

    @property
    def digest(self) -> bytes:
        return hashlib.sha256(self.site.encode()).digest()

    @property
    def is_unseen(self) -> bool:
        """The faults on a third of the shops are never listed, so that no code is written for them."""
        return self.set in ("shops", "stripped") and self.digest[0] % 3 == 0

    @cached_property
    def html(self) -> str:
        saved = self.path.read_bytes()
        text = (gzip.decompress(saved) if self.path.suffix == ".gz" else saved).decode(errors="replace")
        return without_markup(text) if self.is_stripped else text


MARKUP = re.compile(
    r"""<script[^>]*ld\+json.*?</script\s*>
      | <meta[^>]*(?:itemprop|product:|og:price|og:type|og:availability|twitter:data|article:|["']author["'])[^>]*>
      | \s(?:itemprop|itemtype|itemscope|itemid|typeof)(?:\s*=\s*(?:"[^"]*"|'[^']*'|[^\s>]+))?(?=[\s>/])""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)


def without_markup(html: str) -> str:
    return MARKUP.sub("", html)


def listed(**values: Any) -> Labels:
    return {name: [value] for name, value in values.items() if value}


def zyte(root: Path) -> Iterator[Page]:
    for name, entry in json.loads((root / "dataset/ground-truth.json").read_bytes()).items():
        labels = {"price": [*map(float, entry.get("price", []))], "sku": entry.get("sku", []), "availability": entry.get("availability", [])}
        yield Page("zyte", next(root.glob(f"dataset/html/{name}.html*")), entry["url"], "product", labels)


def fundus(root: Path) -> Iterator[Page]:
    for path in sorted(root.glob("tests/resources/parser/test_data/*/*.json")):
        saved = json.loads(path.with_name("meta.info").read_bytes())
        versions = json.loads(path.read_bytes())
        in_order = sorted(versions, key=lambda name: [*map(int, re.findall(r"\d+", name))])
        for version, html in zip(in_order, sorted(path.parent.glob(f"{path.stem}_[0-9]*.html.gz")), strict=True):
            entry = versions[version]
            labels = listed(headline=entry.get("title"), authors=entry.get("authors"), date_published=entry.get("publishing_date"))
            yield Page("fundus", html, saved[html.name]["url"], "article", labels)


def recipe_scrapers(root: Path) -> Iterator[Page]:
    for html in sorted(root.glob("tests/test_data/*/*.testhtml")):
        if html.parent.suffix == ".example":
            continue
        entry = json.loads(html.with_suffix(".json").read_bytes())
        url = f"https://{html.parent.name}/{urlsplit(entry.get('canonical_url') or '').path.lstrip('/')}"
        labels = listed(name=entry.get("title"), authors=entry.get("author"), ingredients=entry.get("ingredients"), total_time=entry.get("total_time"))
        yield Page("recipes", html, url, "recipe", labels)


def wcxb(root: Path) -> Iterator[Page]:
    for path in sorted(root.glob("ground-truth/*.json")):
        entry = json.loads(path.read_bytes())
        kind, truth = entry.get("_internal", {}).get("page_type") or "article", entry["ground_truth"]
        kind = kind if isinstance(kind, str) else kind["primary"]
        html, url = next(root.glob(f"html/{path.stem}.html*")), entry.get("url") or "https://unknown.example/page"
        if kind == "product":
            yield Page("shops", html, url, "product")
            continue
        if kind == "article":
            labels = listed(headline=truth.get("title"), authors=truth.get("author"), date_published=truth.get("publish_date"))
            yield Page("wcxb", html, url, "article", labels)
        yield Page("no product", html, url, "product")


def shops(root: Path) -> Iterator[Page]:
    """Pages of any shops. Each line of `index.jsonl` has a `file`, its `url`, and perhaps `is_product` or the `truth` from a database."""
    for line in (root / "index.jsonl").read_text().splitlines():
        entry = json.loads(line)
        path, url = root / entry["file"], entry["url"]
        if "truth" in entry:
            yield Page("programs", path, url, "product", entry["truth"], is_stripped=True)
        else:
            yield Page("shops" if entry.get("is_product", True) else "no product", path, url, "product")


LAYOUTS = {"dataset": zyte, "tests/resources": fundus, "tests/test_data": recipe_scrapers, "ground-truth": wcxb, "index.jsonl": shops}


def load(root: Path) -> list[Page]:
    """Of the pages that people have labelled, those of half the sites are left out. They are for independent checks."""
    for mark, read in LAYOUTS.items():
        if (root / mark).exists():
            return [page for page in read(root) if page.set in ("shops", "programs", "no product") or page.digest[-1] % 2 == 0]
    raise SystemExit(f"{root} is no set of pages; it should hold one of {', '.join(LAYOUTS)}")
