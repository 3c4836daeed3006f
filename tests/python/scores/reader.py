"""Gives saved pages to the example `read_pages` of node/page."""

import json
import os
import subprocess
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

from .sets import Page

Reading = dict[str, Any]


def read(program: str, pages: list[Page], weights: Callable[[Page], str | None] = lambda _: None) -> list[Reading]:
    """`weights` names the file with which a page is read, in place of the built-in one."""

    def read_part(part: list[Page]) -> list[Reading]:
        with subprocess.Popen([program], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
            assert child.stdin and child.stdout
            readings = []
            for page in part:
                request = {"url": page.url, "kind": page.kind, "html": page.html, "weights": weights(page)}
                print(json.dumps(request), file=child.stdin, flush=True)
                readings.append(json.loads(child.stdout.readline()))
            return readings

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        parts = pool.map(read_part, [pages[start : start + 100] for start in range(0, len(pages), 100)])
        return [reading for part in parts for reading in part]


def label_by_markup(program: str, pages: list[Page]) -> list[Page]:
    """Adds a copy without markup of each product page. What the markup has declared labels the copy, unless people have."""
    products = [page for page in pages if page.set == "shops"]
    with tempfile.NamedTemporaryFile("w") as weights:
        # With these, nothing that the page shows overrules its markup.
        print(*(f"{question}\tis\tcandidate\t-99" for question in ("price", "sku", "sold out")), sep="\n", file=weights, flush=True)
        readings = read(program, products, lambda _: weights.name)

    copies = [replace(page, set="zyte stripped", is_stripped=True) for page in pages if page.set == "zyte"]
    for page, reading in zip(products, readings, strict=True):
        item = reading["item"] or {"sources": {}}
        declared = {name for name, source in item["sources"].items() if source in ("json-ld", "microdata", "rdfa", "opengraph")}
        if "price" not in declared or item["price"] == 0:
            continue
        # The markup of some shops misses their sales.
        shown = [it for it in reading["candidates"] if it["question"] == "price" and float(it["value"]) == item["price"]]
        if shown and all("is\tformer" in it["clues"] for it in shown):
            continue
        labels = {"price": sorted({item["price"], *(it["price"] for it in item.get("variants", []) if it["price"])})}
        labels |= {name: [item[name]] for name in ("sku", "availability") if name in declared}
        copies.append(replace(page, set="stripped", labels=labels, is_stripped=True))
    return pages + copies
