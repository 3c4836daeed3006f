"""The results of commands only grow: each keeps the format, keys, types and exit code that a release gave it."""

import io
import json
import re
import sqlite3
from pathlib import Path

import command_surface
import openpyxl
import pyarrow.parquet
import pytest
import shapes

from api.growth import released

ROOT = Path(__file__).parents[2]
# The commands whose results are compared elsewhere, or are not for programs.
NOT_COMPARED = {
    "node": "api_compatibility compares its gRPC API",
    "serve": "api/growth.py compares its HTTP API",
    "mcp": "api/mcp_growth.py compares its tools",
    "rules schema": "api/growth.py compares the schema",
    "bench sink": "it needs a database, whose tests read its JSON",
    "generate man": "its pages are for people",
}
# Wrong results of a release. The changelog has the step to take.
CORRECTED = re.compile(r"sqlite \w+ \.\w+: (NoneType or )?float became (NoneType or )?int$")


def test_results_keep_their_shapes():
    current = command_surface.describe(ROOT / "node/python")
    for old in released("shapes.json"):
        found = [f"{line}: {each}" for line, shape in old.items() for each in shapes.breaks(shape, current[line])]
        found = [each for each in found if not CORRECTED.search(each)]
        assert not found, "\n".join(found)


def test_every_command_and_format_is_compared():
    lines = [*command_surface.command_lines(command_surface.LOCAL + command_surface.CLUSTER + command_surface.STOPPED)]
    sections = re.split(r"^#+ dolomedes (.+)\n", (ROOT / "docs/commands.md").read_text(), flags=re.MULTILINE)
    commands = {name: text for name, text in zip(sections[1::2], sections[2::2]) if f"`dolomedes {name} " in text}
    assert len(commands) > len(NOT_COMPARED)

    for name in commands.keys() - NOT_COMPARED.keys():
        runs = [line + " " for line in lines if line.startswith(name + " ")]
        assert runs, f"add `{name}` to tests/fixtures/command_surface.py"
        for flag, formats in re.findall(r"`(--as|--format) <FORMAT>`.*\[values: (.*?)\]", commands[name]):
            for each in formats.split(", "):
                is_default = f"[default: {each}]" in commands[name]
                assert is_default or any(f"{flag} {each} " in line for line in runs), f"add `{name} {flag} {each}`"


def parquet(value):
    file = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table({"a": [value]}), file)
    return file.getvalue()


def sqlite(value):
    database = sqlite3.connect(":memory:")
    database.execute("CREATE TABLE items AS SELECT ? AS a", [value])
    return database.serialize()


def xlsx(value):
    book, file = openpyxl.Workbook(), io.BytesIO()
    book.active.append(["a"])
    book.active.append([value])
    book.save(file)
    return file.getvalue()


def shape(result):
    return shapes.collect(shapes.of_bytes(result.encode() if isinstance(result, str) else result, "out", may_be_csv=True))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ('{"a": 1}', '{"a": 2, "b": 3}', None),
        ('{"a": null}', '{"a": "b"}', None),
        ("a,b\n1,2", "a,b,c\n3,4,5", None),
        ("Two words", "Other words now", None),
        ('{"a": 1}\n{"a": 2}', json.dumps([{"a": 1}, {"a": 2}], indent=1), "out: json lines became json"),
        ('{"a": 1}', '[{"a": 1}]', "out $: object became array"),
        ('{"a": null}', "{}", "out $.a: null became absent"),
        ('{"a": [{"b": 1}]}', '{"a": [{"b": 1}, {"b": 1.5}]}', "out $.a[].b: integer became float or integer"),
        ('{"a": 1}', '{"a": null}', "out $.a: integer became null"),
        ("a,b\n1,2", "a,c,b\n1,2,3", "out column 1: b became c"),
        ("\ufeffa,b\n1,2", "a,b\n1,2", "out: csv with a byte order mark became csv"),
        ("name", "Saved name", "out: word became text"),
        (parquet(1), parquet("1"), "out .a: int64 became string"),
        (sqlite(1.0), sqlite(1), "out items .a: float became int"),
        (xlsx(1), xlsx("1"), "out Sheet .a: int became str"),
    ],
    ids=lambda value: "file" if isinstance(value, bytes) else None,
)
def test_known_changes_are_judged(old, new, expected):
    assert shapes.breaks(shape(old), shape(new))[:1] == ([expected] if expected else [])


def test_a_key_that_the_release_sometimes_left_out_may_be_absent():
    old = shapes.merge([shape('{"a": 1}'), shape("{}")])
    assert [shapes.breaks(old, shape(new)) for new in ["{}", '{"a": 1}']] == [[], []]
    assert shapes.breaks(old, shape('{"a": "1"}')) == ["out $.a: absent or integer became string"]
