"""Checks that the JSON Schema of rule files agrees with `rules check` and the manual.

Usage: rules_schema.py BINARY SCHEMA DOCS_DIR. Needs jsonschema and PyYAML.
"""

import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from jsonschema import Draft7Validator, SchemaError
from jsonschema.exceptions import best_match


def rule(keys: str) -> str:
    return "rules: [{name: a, fields: {t: {css: h1}}, " + keys + "}]"


def field(value: str) -> str:
    return "rules: [{name: a, fields: {t: {css: h1}, u: " + value + "}}]"


def top(line: str) -> str:
    return line + "\n" + field("{css: p}")


def start(keys: str) -> str:
    return top("start: {url: 'https://shop.example/', " + keys + "}")


# Each place: its definition in the schema, and a file that is valid except for the entry ENTRY.
PLACES = {
    "top level": (None, top("ENTRY")),
    "rule": ("namedRule", rule("ENTRY")),
    "match": ("match", rule("match: {ENTRY}")),
    "field": ("field", field("{css: p, ENTRY}")),
    "fallback": ("fallback", field("[{css: p, ENTRY}]")),
    "each": ("selector", rule("each: {css: p, ENTRY}")),
    "within": ("within", rule("each: {css: p}, within: {css: div, ENTRY}")),
    "follow with a selector": ("selectedLink", rule("follow: {css: a, ENTRY}")),
    "follow with url": ("builtLink", rule("follow: {url: /a, ENTRY}")),
    "submit": ("selector", rule("follow: {submit: {css: form, ENTRY}}")),
    "paginate": ("paginate", rule("paginate: {param: p, ENTRY}")),
    "wait": ("waitStep", rule("steps: {wait: a, ENTRY}")),
    "scroll": ("scrollStep", rule("steps: {scroll: end, ENTRY}")),
    "click": ("clickStep", rule("steps: {click: a, ENTRY}")),
    "start": ("startRequest", start("ENTRY")),
    "range": ("range", start("for: {n: {to: 3, ENTRY}}")),
}

UNUSUAL = {
    "single values for lists": "rules: {name: a, key: t, fields: {t: {first-of: {css: p}}}, follow: {css: a, rule: a}}",
    "lists for single values": rule("match: {url: [a, b], host: [a.example], content-type: [json, xml]}"),
    "empty mappings": rule("match: {}, within: {}, each: {css: p}, follow: {url: /a, form: {}, headers: {}}"),
    "lists of fallbacks": rule("within: [{css: div}], each: [{css: p}], follow: [[{css: a}], {submit: [{css: form}]}]"),
    "quoted integers": rule("paginate: {param: p, start: '0', step: ' +2 ', max: '3'}, follow: {css: a, priority: '7'}"),
    "method in lower case": start("method: Patch, json: [1]"),
    "values of any type": start("for: {a: x, b: null, c: {}, d: [{e: 1}], f: {from: '-2', to: -2}}, form: {a: null}"),
    "constant": field("{default: null}"),
    "object without a selector": field("{fields: {v: {css: p}}}"),
    "words that are booleans in YAML 1.1": field("{css: p, attr: on, locale: no}"),
    "rule without fields": "rules: [{name: a, follow: {json: $.next, param: after, in: body}}]",
}

MISTAKES = {
    "no rules": "follow-only: true",
    "empty list": "rules: []",
    "no name": "rules: [{fields: {t: {css: h1}}}]",
    "nothing to extract": "rules: [{name: a}]",
    "fields as a list": "rules: [{name: a, fields: [{css: h1}]}]",
    "underscore in a key": top("follow_only: true"),
    "yes for true": top("follow-only: yes"),
    "bare selector": field("h1"),
    "no selector": field("{type: number}"),
    "empty selector": field("{css: ''}"),
    "unknown type": field("{css: p, type: integer}"),
    "quoted boolean": field("{css: p, all: 'true'}"),
    "format without a type": field("{css: p, format: '%Y'}"),
    "option in a fallback": field("[{css: p, type: number}]"),
    "misspelled key in a nested field": field("{fields: {v: {css: p, atr: id}}}"),
    "bare pattern in match": rule("match: /catalogue/"),
    "within without each": rule("within: {css: div}"),
    "priority too high": rule("follow: {css: a, priority: 10}"),
    "priority as a word": rule("follow: {css: a, priority: high}"),
    "url and submit": rule("follow: {url: /a, submit: {css: form}}"),
    "unknown method": rule("follow: {url: /a, method: DELETE}"),
    "body as a string": rule("follow: {url: /a, json: '{}'}"),
    "paginate without a counter": rule("paginate: {max: 3}"),
    "paginate with two counters": rule("paginate: {param: p, url: '/{{ page }}'}"),
    "step of zero": rule("paginate: {param: p, step: 0}"),
    "unknown place of param": rule("paginate: {param: p, in: header}"),
    "start without url": top("start: {method: POST}"),
    "range without an end": start("for: {n: {from: 1}}"),
}


class Loader(yaml.SafeLoader):
    """As in YAML 1.2, `no`, `on` and dates are strings."""


Loader.add_constructor("tag:yaml.org,2002:timestamp", Loader.construct_yaml_str)
Loader.add_constructor(
    "tag:yaml.org,2002:bool", lambda _, node: {"true": True, "false": False}.get(node.value.lower(), node.value)
)


class Checker:
    """Its public methods give a message for each disagreement."""

    def __init__(self, binary: str, schema: dict[str, Any], file: Path) -> None:
        self.binary, self.schema, self.file = binary, schema, file

    def _product_error(self, text: str) -> str | None:
        self.file.write_text(text, encoding="utf-8")
        command = [self.binary, "rules", "check", str(self.file)]
        ended = subprocess.run(command, capture_output=True, encoding="utf-8", timeout=60, check=False)
        return (ended.stderr.strip() or f"exit code {ended.returncode}") if ended.returncode else None

    def _schema_error(self, text: str) -> str | None:
        error = best_match(Draft7Validator(self.schema).iter_errors(yaml.load(text, Loader)))
        return f"{error.json_path}: {error.message}" if error else None

    def accepted(self, name: str, text: str) -> Iterator[str]:
        if error := self._schema_error(text):
            yield f"{name}: the schema rejects it: {error}"
        if error := self._product_error(text):
            yield f"{name}: `rules check` rejects it: {error}"

    def rejected(self, name: str, text: str) -> Iterator[str]:
        if not self._schema_error(text):
            yield f"{name}: the schema accepts {text!r}"
        error = self._product_error(text)
        if not error or not re.search(r"line \d+, column \d+: (?!invalid YAML)", error):
            yield f"{name}: `rules check` does not find the mistake in {text!r}: {error or 'it is accepted'}"

    def keys(self, place: str, definition: str | None, template: str) -> Iterator[str]:
        definitions = self.schema["definitions"]
        properties = (definitions[definition] if definition else self.schema)["properties"]
        if definition == "namedRule":
            properties = definitions["typedRule"]["properties"] | definitions["callingRule"]["properties"] | properties
        yield from self.rejected(f"{place}, an unknown key", template.replace("ENTRY", "zzzz: a"))
        error = self._product_error(template.replace("ENTRY", "zzzz: a"))
        if not (listed := re.search(r"unknown key `zzzz`; use one of: ([\w, -]+)", error or "")):
            yield f"{place}: `rules check` does not list the keys: {error}"
            return
        known = set(listed[1].split(", "))
        for key in sorted(known ^ properties.keys()):
            yield f"{place}: only {'`rules check`' if key in known else 'the schema'} has the key `{key}`"
        for key, value in properties.items():
            shared = definitions.get(value.get("$ref", "").removeprefix("#/definitions/"), {})
            if len(value.get("description", shared.get("description", "")).splitlines()) != 1:
                yield f"{place}: `{key}` needs a description of one line"


def examples(docs: Path) -> Iterator[tuple[str, str]]:
    for path in sorted(docs.rglob("*.md")):
        text = path.read_text(encoding="utf-8")
        for block in re.finditer(r"^```yaml\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
            if re.search(r"^rules:", block[1], re.MULTILINE):
                line = text.count("\n", 0, block.start()) + 1
                yield f"{path}:{line}", block[1]


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    binary, schema_path, docs = sys.argv[1:]
    try:
        schema = json.loads(Path(schema_path).read_text(encoding="utf-8"))
        Draft7Validator.check_schema(schema)
    except (OSError, ValueError, SchemaError) as error:
        sys.exit(f"{schema_path} is not a valid schema: {error}")
    if schema.get("$schema") != Draft7Validator.META_SCHEMA["$id"]:
        sys.exit(f"{schema_path} does not declare draft-07 in `$schema`")
    documented = dict(examples(Path(docs))) or sys.exit(f"{docs} has no YAML block with `rules:`")
    failures: list[str] = []
    with tempfile.TemporaryDirectory() as scratch:
        checker = Checker(binary, schema, Path(scratch, "rules.yaml"))
        for name, text in (documented | UNUSUAL).items():
            failures += checker.accepted(name, text)
        for name, text in MISTAKES.items():
            failures += checker.rejected(name, text)
        for place, (definition, template) in PLACES.items():
            failures += checker.keys(place, definition, template)
    if failures:
        sys.exit("\n".join(failures))
    print(f"{len(documented)} examples, {len(UNUSUAL)} unusual files, {len(MISTAKES)} mistakes, {len(PLACES)} places")


if __name__ == "__main__":
    main()
