#!/usr/bin/env python3
"""Print a crate's rustdoc JSON as if it defined the items that it re-exports from its workspace.

Usage: merge.py JSON_DIR CRATE

cargo-semver-checks reads one crate at a time, so an item that has moved behind `pub use other_crate::Item` looks
removed. The format is that of the crate `rustdoc-types`: `index` holds a crate's items, and `paths` says where each
item that it mentions is defined. Ids are only valid within one document.
"""

import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

# Before raising this, check that every integer in an item's `inner` and `visibility` is still an id.
FORMAT_VERSION = 57
# The `crate_id` of the crate that a document describes.
LOCAL = 0

Json = dict[str, Any]
# The kind of an item, then the path of its definition.
Definition = tuple[str, ...]


def definition(summary: Json) -> Definition:
    return (summary["kind"], *summary["path"])


def reexported_crates(document: Json) -> set[str]:
    """The crates that define the targets of a document's re-exports and type aliases."""
    targets = []
    for item in document["index"].values():
        inner = item["inner"]
        if "use" in inner:
            targets.append(inner["use"]["id"])
        elif "type_alias" in inner and "resolved_path" in inner["type_alias"]["type"]:
            targets.append(inner["type_alias"]["type"]["resolved_path"]["id"])
    summaries = (document["paths"].get(str(target)) for target in targets)
    return {summary["path"][0] for summary in summaries if summary}


def load(directory: Path, crate: str) -> dict[str, Json]:
    """Read a crate's document, then those of the crates that it re-exports, directly or not."""
    available = {path.stem for path in directory.glob("*.json")}
    if crate not in available:
        sys.exit(f"error: the workspace has no library crate `{crate}`")
    documents: dict[str, Json] = {}
    pending = {crate}
    while pending:
        name = min(pending)
        document = documents[name] = json.loads((directory / f"{name}.json").read_bytes())
        if document["format_version"] != FORMAT_VERSION:
            sys.exit(f"error: rustdoc wrote format {document['format_version']}, but {__file__} reads {FORMAT_VERSION}")
        pending = (pending | reexported_crates(document) & available) - documents.keys()
    return documents


def map_ids(value: Any, new_id: Callable[[int], int]) -> Any:
    if isinstance(value, dict):
        return {key: map_ids(child, new_id) for key, child in value.items()}
    if isinstance(value, list):
        return [map_ids(child, new_id) for child in value]
    # Not isinstance, which holds for booleans too.
    return new_id(value) if type(value) is int else value


class Merger:
    """Builds one document in which the items of all given crates are local."""

    def __init__(self, documents: dict[str, Json]) -> None:
        self.documents = documents
        self.ids: dict[tuple[str, int], int] = {}
        self.crate_ids = dict.fromkeys(documents, LOCAL)
        self.index: dict[int, Json] = {}
        self.paths: dict[int, Json] = {}
        self.external_crates: dict[int, Json] = {}
        self.definitions = {
            definition(summary): (crate, int(old))
            for crate, document in documents.items()
            for old, summary in document["paths"].items()
            if summary["crate_id"] == LOCAL
        }

    def origin(self, crate: str, old: int) -> tuple[str, int]:
        """The crate that defines an item and its id there, if that crate is merged."""
        summary = self.documents[crate]["paths"].get(str(old))
        if summary is None or summary["crate_id"] == LOCAL:
            return crate, old
        return self.definitions.get(definition(summary), (crate, old))

    def new_id(self, crate: str, old: int) -> int:
        return self.ids.setdefault(self.origin(crate, old), len(self.ids))

    def new_crate_id(self, crate: str, old: int) -> int:
        if old == LOCAL:
            return LOCAL
        external = self.documents[crate]["external_crates"][str(old)]
        new = self.crate_ids.setdefault(external["name"], len(self.crate_ids))
        if new != LOCAL:
            self.external_crates[new] = external
        return new

    def add(self, crate: str) -> None:
        def new_id(old: int) -> int:
            return self.new_id(crate, old)

        document = self.documents[crate]
        for key, summary in document["paths"].items():
            if self.origin(crate, int(key))[0] == crate:
                self.paths[new_id(int(key))] = summary | {"crate_id": self.new_crate_id(crate, summary["crate_id"])}
        for item in document["index"].values():
            # Rustdoc repeats each blanket implementation for every type. The copies are most of a document.
            is_copy = item["inner"].get("impl", {}).get("blanket_impl")
            if is_copy or self.origin(crate, item["id"])[0] != crate:
                continue
            self.index[new_id(item["id"])] = item | {
                "id": new_id(item["id"]),
                "crate_id": self.new_crate_id(crate, item["crate_id"]),
                "inner": map_ids(item["inner"], new_id),
                "visibility": map_ids(item["visibility"], new_id),
                "links": {},
            }

    def link_implementations(self) -> None:
        """List each implementation under its type and its trait, which may come from other crates."""
        lists: dict[int, list[int]] = {}
        for owner, item in self.index.items():
            for kind, key in ("struct", "impls"), ("enum", "impls"), ("union", "impls"), ("trait", "implementations"):
                if body := item["inner"].get(kind):
                    lists[owner] = body[key] = [listed for listed in body[key] if listed in self.index]
        for implementation, item in self.index.items():
            if body := item["inner"].get("impl"):
                target = body["for"].get("resolved_path") if isinstance(body["for"], dict) else None
                for path in target, body["trait"]:
                    if path and path["id"] in lists and implementation not in lists[path["id"]]:
                        lists[path["id"]].append(implementation)

    def check_reexports(self) -> None:
        """Fail on a re-export that was not resolved, since changes to its target would go unseen."""
        for item in self.index.values():
            use = item["inner"].get("use")
            if use and use["id"] not in self.index and self.paths.get(use["id"], {}).get("crate_id") == LOCAL:
                sys.exit(f"error: cannot find the definition of the re-exported `{use['source']}`")

    def merge(self, root: str) -> Json:
        for crate in self.documents:
            self.add(crate)
        self.link_implementations()
        self.check_reexports()
        return self.documents[root] | {
            "root": self.new_id(root, self.documents[root]["root"]),
            "index": self.index,
            "paths": self.paths,
            "external_crates": self.external_crates,
        }


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    directory, crate = sys.argv[1:]
    print(json.dumps(Merger(load(Path(directory), crate)).merge(crate)))


if __name__ == "__main__":
    main()
