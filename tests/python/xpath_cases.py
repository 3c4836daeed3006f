"""Generates XPath 1.0 cases with lxml's answers: xpath_cases.py SEED COUNT.

Prints one JSON line per document: [is_html, source, [[context, expression, answer], ...]]. A node is its position in
document order. The grammar avoids the places where lxml departs from the specification, which node/page/src/xpath/mod.rs lists.
"""

import json
import math
import random
import re
import struct
import sys
from collections.abc import Iterator
from typing import Any

from lxml import etree

CASES_PER_DOCUMENT = 50
NAMESPACES = {"n": "urn:n", "d": "urn:d"}
NAMES = ["div", "span", "q"]
HTML_DOCTYPE = "<!DOCTYPE html [" + "".join(f"<!ATTLIST {name} id ID #IMPLIED>" for name in NAMES) + "]>"
TEXTS = ["1", "2", "7", " 3 ", "-4", "2.5", ".5", "x", "x y", "y\n z", "é日", "k1", "k2 k3", "+1", "inf", "\u00a01", " "]
AXES = (
    "ancestor ancestor-or-self child descendant descendant-or-self following following-sibling "
    "parent preceding preceding-sibling self"
).split()

# {symbol} expands to one of the symbol's alternatives. At the depth limit only the first is used.
GRAMMAR = {
    "case": ["{nodes}", "{nodes}", "//{test}[{boolean}]", "//{step}", "{string}", "{number}", "{boolean}"],
    "any": ["{nodes}", "{nodes}", "{string}", "{number}", "{boolean}"],
    "nodes": [
        "{simple}", "{simple}", "{path}", "{path}", "{path}/{attribute}", "{nodes} | {nodes}", "({nodes})[{predicate}]",
        "//{attribute}[{position}]", "//{attribute}/{attribute_axis}::{test}",
    ],
    "simple": [".", "*", "{attribute}", "text()", "//{test}", ".//{test}", "//{attribute}", "..", "(/)"],
    "path": [
        "{step}", "//{step}", ".//{step}", "/*/{step}", "{path}/{step}", "//{test}/{step}", "{path}//{step}",
        "({path} | {path})/{step}", "({path})[{predicate}]", "(id({ids}))",
    ],
    "step": [
        "{axis}::{test}", "{axis} :: {test}", "{test}", "{test}[{predicate}]", "{axis}::{test}[{predicate}]",
        "{axis}::{test}[{position}]", "{axis}::{test}[ {predicate} ][{predicate}]", "..", ".",
    ],
    "axis": AXES,
    "attribute_axis": [axis for axis in AXES if axis != "following"],
    "test": [*NAMES, "*", "node()"] * 3 + ["text()", "text ( )", "comment()", "{xml_test}"],
    "xml_test": ["n:*", "n:q", "d:div", "processing-instruction()", "processing-instruction('go')"],
    "attribute": ["@*", "@v", "@v", "@class", "attribute::node()", "@n:v", "@xml:lang"],
    "ids": ["'k1'", "'k4 k2 k4'", "normalize-space()", "//@id", "*/@xml:id"],
    "predicate": ["{position}", "{position}", "{boolean}", "{any}", "position() {comparison} {any}"],
    "position": ["1", "1", "2", "1.5", "0", "last()", "last()-1", "position(){comparison}2", "position() mod 2 = 1"],
    "comparison": ["=", "!=", "=", "!=", "<", "<=", ">", ">="],
    "boolean": [
        "{simple} {comparison} {literal}", "{nodes} {comparison} {nodes}", "{any} {comparison} {any}",
        "{any}{comparison}{any}", "{any} and {any}", "({any} or {any})", "{any} or {any} and {any}", "not({any})",
        "boolean({any})", "contains({text}, {text})", "starts-with({text},{text})", "lang({language})", "{truth}",
    ],
    "truth": ["true()", "false()"],
    "language": ["'en'", "'EN-gb'", "'de'", "'e'"],
    "literal": [f"'{text}'" for text in TEXTS] + ['""', '"\'"'],
    "text": ["{literal}", "{string}", "{nodes}", "{nodes}", "count({nodes}) div 4", "boolean({any})"],
    "string": [
        "{literal}", "string({text})", "concat({text}, '_', {text})", "substring({text}, {number})",
        "substring({text}, {digits}, {any})", "substring-before({text}, {text})", "substring-after({text}, {text})",
        "normalize-space({text})", "translate({text}, {text}, 'XÿZ')", "{naming}({nodes})", "{naming}()", "string()",
    ],
    "naming": ["name", "local-name", "namespace-uri"],
    "digits": ["0", "1", "2", "3.", "7", "2.5", ".5", "-1.5"],
    "arithmetic": ["+", "-", "*", "div", "mod"],
    "rounding": ["floor", "ceiling", "round"],
    "number": [
        "{digits}", "{digits}", "count({nodes})", "sum({nodes})", "number({any})", "number()", "string-length({text})",
        "string-length()", "{number} {arithmetic} {number}", "({any}) {arithmetic} {digits}", "-{number}",
        "{digits} {arithmetic} {digits} {arithmetic} {digits}", "{rounding}({number})", "count({path}/namespace::*)",
    ],
}
RECURSIVE = {"nodes", "path", "step", "predicate", "boolean", "string", "number"}


def expand(rng: random.Random, symbol: str, depth: int) -> str:
    recursive = symbol in RECURSIVE
    template = GRAMMAR[symbol][0] if recursive and depth <= 0 else rng.choice(GRAMMAR[symbol])
    return re.sub(r"\{(\w+)\}", lambda match: expand(rng, match[1], depth - recursive), template)


def element(rng: random.Random, is_html: bool, ids: Iterator[int], depth: int) -> str:
    name = rng.choice(NAMES if is_html else [*NAMES, "p:q"])
    # In alphabetical order, which is how scraper stores attributes.
    attributes = {"class": TEXTS, "id" if is_html else "xml:id": [f"k{next(ids)}"], "v": [*TEXTS, ""]}
    leaves = [*TEXTS, "&amp;", "<!--7-->", "<!--x-->"]
    if not is_html:
        attributes |= {"p:v": TEXTS, "xml:lang": ["en", "en-GB", "de"]}
        leaves += ["<?go 1?>", "<?stop x?>", "<![CDATA[<]]>"]
        if rng.random() < 0.2:
            attributes |= {"xmlns": ["urn:d"], "xmlns:p": ["urn:d"]}
    tag = "".join(f' {key}="{rng.choice(values)}"' for key, values in attributes.items() if rng.random() < 0.4)
    content = "".join(
        element(rng, is_html, ids, depth - 1) if depth and rng.random() < 0.6 else rng.choice(leaves)
        for _ in range(rng.randint(1, 5) if depth else rng.randint(0, 1))
    )
    return f"<{name}{tag}>{content}</{name}>"


def in_order(node: Any) -> Iterator[tuple[Any, str]]:
    """Yields the key of each node of a subtree, in document order."""
    yield node, "self"
    if isinstance(node.tag, str):
        yield from ((node, name) for name in node.attrib)
        if node.text:
            yield node, "text"
        for child in node:
            yield from in_order(child)
    if node.tail:
        yield node, "tail"


def key_of(node: Any) -> tuple[Any, str]:
    if etree.iselement(node):
        return node, "self"
    return node.getparent(), node.attrname or ("tail" if node.is_tail else "text")


def answer(context: Any, expression: str, positions: dict[tuple[Any, str], int]) -> object:
    result = context.xpath(expression, namespaces=NAMESPACES)
    if isinstance(result, list):
        # lxml leaves the root node out of its results.
        root = [0] if context.xpath(f"count({expression})", namespaces=NAMESPACES) > len(result) else []
        return root + [positions[key_of(node)] for node in result]
    if isinstance(result, float):
        return {"bits": None if math.isnan(result) else struct.unpack("Q", struct.pack("d", result))[0]}
    return result


def main(seed: int, count: int) -> None:
    rng = random.Random(seed)
    for done in range(0, count, CASES_PER_DOCUMENT):
        is_html, ids = rng.random() < 0.5, iter(range(sys.maxsize))
        body = "".join(element(rng, is_html, ids, rng.randint(0, 3)) for _ in range(3))
        source = f"<html><head></head><body>{body}</body></html>" if is_html else f'<r xmlns:p="urn:n">{body}</r>'
        # lxml compares the root of an HTML document incorrectly, so it reads the same markup as XML.
        root = etree.XML(HTML_DOCTYPE + source.replace("\n", "&#10;") if is_html else source)
        positions = {key: position for position, key in enumerate(in_order(root), 1)}
        cases = []
        for context in rng.choices(list(root.iter("*")), k=min(CASES_PER_DOCUMENT, count - done)):
            expression = expand(rng, "case", rng.randint(2, 5))
            cases.append([positions[key_of(context)], expression, answer(context, expression, positions)])
        print(json.dumps([is_html, source, cases]))


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
