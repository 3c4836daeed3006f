"""The HTTP API and the rule schema only grow: what a release accepted is still accepted, and what it answered is still there."""

import json
from pathlib import Path

import pytest

from kit import output_of

from .harness import serve

FIXTURES = Path(__file__).parents[2] / "fixtures"
ANNOTATIONS = {"$schema", "title", "description", "default", "examples", "definitions"}
LOWER_BOUNDS = {"minimum", "minItems", "minLength", "minProperties"}
UPPER_BOUNDS = {"maximum", "maxItems", "maxLength", "maxProperties"}


def as_set(value):
    return {json.dumps(each) for each in (value if isinstance(value, list) else [value])}


class Comparison:
    """Finds the breaking changes between schemas of two documents. It reports a change that it cannot judge."""

    def __init__(self, old_document, new_document, is_input):
        self.documents = old_document, new_document
        self.is_input = is_input
        self.open_references = set()

    def breaks(self, old, new, at):
        if isinstance(old, bool) or isinstance(new, bool):
            accepts_more = self.is_input and (old is False or new is True)
            return [] if old == new or accepts_more else [f"{at}: {old} became {new}"]
        if "$ref" in old or "$ref" in new:
            return self.references(old, new, at)
        if self.is_input and new.keys() - ANNOTATIONS == {"anyOf"} != old.keys() - ANNOTATIONS:
            old = {"anyOf": [old]}
        found = []
        for keyword in sorted((old.keys() | new.keys()) - ANNOTATIONS):
            found += self.keyword(keyword, old.get(keyword), new.get(keyword), f"{at}/{keyword}")
        return found

    def references(self, old, new, at):
        pair = old.get("$ref"), new.get("$ref")
        if pair in self.open_references and None not in pair:
            return []
        resolved = []
        for schema, target in zip([old, new], self.documents):
            if "$ref" in schema:
                for name in schema["$ref"].split("/")[1:]:
                    target = target[name]
                schema = {**{key: value for key, value in schema.items() if key != "$ref"}, **target}
            resolved.append(schema)
        self.open_references.add(pair)
        found = self.breaks(*resolved, at)
        self.open_references.discard(pair)
        return found

    def keyword(self, keyword, old, new, at):
        changed = [f"{at}: {old} became {new}"]
        if keyword == "properties":
            found = []
            for name, schema in (old or {}).items():
                found += self.breaks(schema, new[name], f"{at}/{name}") if name in (new or {}) else [f"{at}/{name} is gone"]
            return found
        if keyword == "required":
            fewer, more = (new, old) if self.is_input else (old, new)
            return [] if set(fewer or []) <= set(more or []) else changed
        if old is None or new is None:
            # An input may lose a constraint, and an output may gain one.
            return [] if (new if self.is_input else old) is None else changed
        if keyword == "dependencies":
            # Those of a key that is new refuse no old file.
            return [] if all(new.get(name, needed) == needed for name, needed in old.items()) else changed
        if keyword in ("items", "additionalProperties"):
            return self.breaks(old, new, at)
        if keyword in ("anyOf", "allOf", "oneOf"):
            if keyword == "allOf" and len(new) > len(old):
                return changed
            found = []
            for number, branch in enumerate(old):
                found += min((self.breaks(branch, other, f"{at}/{number}") for other in new), key=len)
            return found
        if keyword == "enum" or keyword == "type" and self.is_input:
            return [] if as_set(old) <= as_set(new) else changed
        if self.is_input and keyword in LOWER_BOUNDS | UPPER_BOUNDS:
            return [] if (new <= old if keyword in LOWER_BOUNDS else new >= old) else changed
        return [] if old == new else changed


def schema_breaks(old, new, is_input=True):
    return Comparison(old, new, is_input).breaks(old, new, "")


def parameters(operation):
    """The parameters of an operation as the schema of one object."""
    named = {f"{each['in']}:{each['name']}": each for each in operation["parameters"]}
    required = [name for name, each in named.items() if each["required"]]
    return {"properties": {name: each["schema"] for name, each in named.items()}, "required": required}


def content(owner):
    """The media types of a body as the schema of one object."""
    return {"properties": {name: each.get("schema", {}) for name, each in owner.get("content", {}).items()}}


def api_breaks(old, new):
    inputs, outputs = Comparison(old, new, True), Comparison(old, new, False)
    found = []
    for path, methods in old["paths"].items():
        for method, before in methods.items():
            at = f"{method} {path}"
            after = new["paths"].get(path, {}).get(method)
            if after is None:
                found.append(f"{at} is gone")
                continue
            found += inputs.breaks(parameters(before), parameters(after), at)
            found += inputs.breaks(content(before.get("requestBody", {})), content(after.get("requestBody", {})), at)
            for status, response in before["responses"].items():
                found += outputs.breaks(content(response), content(after["responses"].get(status, {})), f"{at} {status}")
    return found


def released(name):
    documents = [json.loads(path.read_text()) for path in sorted(FIXTURES.glob(f"*/{name}"))]
    assert documents, f"no release has {name}"
    return documents


def test_the_http_api_only_grows():
    current = serve().get("/v1/openapi.json")
    for old in released("openapi.json"):
        assert api_breaks(old, current) == []


def test_the_rule_schema_only_grows():
    current = json.loads(output_of("rules", "schema"))
    for old in released("rules.schema.json"):
        assert schema_breaks(old, current) == []


@pytest.mark.parametrize(
    ("old", "new", "breaks_input", "breaks_output"),
    [
        ({"properties": {"a": {}}}, {"properties": {"a": {}, "b": {}}}, False, False),
        ({"properties": {"a": {}}}, {"properties": {"b": {}}}, True, True),
        ({"required": []}, {"required": ["a"]}, True, False),
        ({"required": ["a"]}, {}, False, True),
        ({"enum": ["a"]}, {"enum": ["a", "b"]}, False, False),
        ({"enum": ["a", "b"]}, {"enum": ["a"]}, True, True),
        ({"type": "string"}, {"type": ["string", "null"]}, False, True),
        ({"items": {"maximum": 9}}, {"items": {"maximum": 5}}, True, True),
        ({"type": "string"}, {"type": "string", "pattern": "a"}, True, False),
        ({"type": "string"}, {"anyOf": [{"type": "array"}, {"type": "string"}]}, False, True),
        ({"anyOf": [{"type": "array"}, {"type": "string"}]}, {"anyOf": [{"type": "string"}]}, True, True),
    ],
)
def test_known_changes_are_judged(old, new, breaks_input, breaks_output):
    assert (bool(schema_breaks(old, new)), bool(schema_breaks(old, new, False))) == (breaks_input, breaks_output)


def test_a_change_behind_references_is_found():
    old, new = released("rules.schema.json")[-1], released("rules.schema.json")[-1]
    del new["definitions"]["field"]["properties"]["then"]
    assert any("then is gone" in each for each in schema_breaks(old, new))
    old, new = released("openapi.json")[-1], released("openapi.json")[-1]
    del new["paths"]["/v2/map"]
    del new["components"]["schemas"]["Error"]["properties"]["error"]
    found = api_breaks(old, new)
    assert "post /v2/map is gone" in found and any("error is gone" in each for each in found)
