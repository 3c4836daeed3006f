"""The MCP tools only grow: a release's calls are still accepted, and their results keep their keys and types."""

import mcp_surface
import pytest
from fixture_shop import FIRST_EDITION, open_shop
from mcp_surface import schema_of

from kit import cleanup

from .growth import released, schema_breaks
from .harness import serve


def tool_breaks(old, new):
    found = []
    for name, before in old.items():
        after = new.get(name)
        if after is None:
            found.append(f"{name} is gone")
            continue
        found += [name + each for each in schema_breaks(before["inputSchema"], after["inputSchema"])]
        # Clients decide by these hints whether to ask their user first.
        for hint, value in before["annotations"].items():
            if after.get("annotations", {}).get(hint) != value:
                found.append(f"{name}: {hint} is no longer {value}")
    return found


def result_breaks(schema, result):
    return schema_breaks(schema, schema_of(result), is_input=False)


def test_the_mcp_tools_only_grow():
    shop = cleanup.enter_context(open_shop(FIRST_EDITION))
    for old in released("mcp.json"):
        server = serve("--proxy", shop.proxy).url
        assert tool_breaks(old["tools"], mcp_surface.tools(server)) == []
        assert {call["tool"] for call in old["calls"]} == old["tools"].keys()
        for call in old["calls"]:
            result = mcp_surface.call(server, call["tool"], call["arguments"])
            assert result_breaks(call["result"], result) == [], (call["tool"], call["arguments"], result)


def test_known_changes_of_tools_are_judged():
    old, new = released("mcp.json")[-1]["tools"], released("mcp.json")[-1]["tools"]
    new["another"] = new["map"]
    new["map"]["description"] = "Other words."
    new["map"]["inputSchema"]["properties"]["another"] = {"type": "string"}
    assert tool_breaks(old, new) == []

    del new["why"]
    del new["scrape"]["inputSchema"]["properties"]["selector"]
    new["map"]["inputSchema"]["required"].append("another")
    new["start_job"]["inputSchema"]["properties"]["urls"]["items"]["type"] = "object"
    new["job_status"]["annotations"]["readOnlyHint"] = False
    assert sorted(tool_breaks(old, new)) == [
        "job_status: readOnlyHint is no longer True",
        "map/required: ['url'] became ['url', 'another']",
        "scrape/properties/selector is gone",
        "start_job/properties/urls/items/type: string became object",
        "why is gone",
    ]


@pytest.mark.parametrize(
    ("old", "new", "is_break"),
    [
        ({"total": 1}, {"total": 2, "more": True}, False),
        ({"warning": None}, {"warning": "slow"}, False),
        ({"warning": None}, {}, True),
        ({"total": 1}, {"total": "1"}, True),
        ({"total": 1}, {"total": None}, True),
        ({"urls": ["a"]}, {"urls": []}, True),
        ({"items": [{"data": 1}]}, {"items": [{"fields": 1}]}, True),
    ],
)
def test_known_changes_of_results_are_judged(old, new, is_break):
    assert bool(result_breaks(schema_of(old), new)) == is_break


def test_a_call_that_is_refused_fails():
    with pytest.raises(RuntimeError, match="unknown field"):
        mcp_surface.call(serve().url, "rules_manual", {"no_such_argument": 1})
