#!/usr/bin/env python3
"""Prints the rustdoc JSON of several crates as that of one crate, with a module for each.

cargo-semver-checks reads one crate at a time and ignores #[doc(hidden)] items. Released names are often hidden
re-exports from another crate, so it would miss their removal, and would report a moved item as removed.
A crate's module `internal` promises nothing, and is made private.
"""

import argparse
import json
from pathlib import Path
from typing import Any

FORMAT_VERSION = 61
# The fields that hold an item's ID or a list of IDs in that version.
ID_FIELDS = {"id", "parent", "items", "fields", "tuple", "variants", "impls", "implementations"}
HIDDEN = {"other": "#[doc(hidden)]"}
ROOT_ID, ROOT_NAME = 0, "workspace"

Json = dict[str, Any]


class Numbering:
    """Translates the IDs of items and crates, which rustdoc assigns per file, into common ones."""

    def __init__(self, crates: dict[str, Json]) -> None:
        self.crates = crates
        self.item_ids: dict[tuple[str, int], int] = {}
        self.crate_ids = dict.fromkeys(crates, 0)
        self.definitions = {
            (summary["kind"], *summary["path"]): (name, int(number))
            for name, crate in crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }

    def item_id(self, name: str, number: int) -> int:
        origin = (name, number)
        summary = self.crates[name]["paths"].get(str(number))
        if summary and summary["crate_id"] != 0:
            origin = self.definitions.get((summary["kind"], *summary["path"]), origin)
        return self.item_ids.setdefault(origin, ROOT_ID + 1 + len(self.item_ids))

    def crate_id(self, name: str, number: int) -> int:
        owner = self.crates[name]["external_crates"][str(number)]["name"] if number else name
        return self.crate_ids.setdefault(owner, len(self.crate_ids))

    def translate(self, name: str, value: Any, field: str = "") -> Any:
        if isinstance(value, dict):
            return {key: self.translate(name, inner, key) for key, inner in value.items()}
        if isinstance(value, list):
            return [self.translate(name, inner, field) for inner in value]
        if isinstance(value, int) and field in ID_FIELDS:
            return self.item_id(name, value)
        return self.crate_id(name, value) if field == "crate_id" else value


def drop_blanket_impls(crate: Json) -> None:
    """Removes the copies of `impl<T> Trait for T` that rustdoc lists for every type, which are most of its output."""
    index = crate["index"]
    dropped = {item["id"] for item in index.values() if item["inner"].get("impl", {}).get("blanket_impl")}
    for number in dropped:
        del index[str(number)]
    for item in index.values():
        for kind in item["inner"].keys() & {"struct", "enum", "union", "trait"}:
            inner, field = item["inner"][kind], "implementations" if kind == "trait" else "impls"
            inner[field] = [number for number in inner[field] if number not in dropped]


def merge(crates: dict[str, Json]) -> Json:
    numbering = Numbering(crates)
    index, external_crates = {}, {}
    paths = {ROOT_ID: {"crate_id": 0, "path": [ROOT_NAME], "kind": "module"}}
    for name, crate in crates.items():
        drop_blanket_impls(crate)
        for item in crate["index"].values():
            attributes = [attribute for attribute in item["attrs"] if attribute != HIDDEN]
            translated = numbering.translate(name, item | {"attrs": attributes, "links": {}, "docs": None})
            index[translated["id"]] = translated
        for number, summary in crate["paths"].items():
            paths[numbering.item_id(name, int(number))] = numbering.translate(name, summary)
        for number, external in crate["external_crates"].items():
            if external["name"] not in crates:
                external_crates[numbering.crate_id(name, int(number))] = external

    modules = [numbering.item_id(name, crate["root"]) for name, crate in crates.items()]
    for module in modules:
        index[module]["inner"]["module"]["is_crate"] = False
        for item in map(index.get, index[module]["inner"]["module"]["items"]):
            if item and item["name"] == "internal" and "module" in item["inner"]:
                item["visibility"] = "crate"
    inner = {"module": {"is_crate": True, "is_stripped": False, "items": modules}}
    index[ROOT_ID] = index[modules[0]] | {"id": ROOT_ID, "name": ROOT_NAME, "attrs": [], "inner": inner}
    first = next(iter(crates.values()))
    return first | {"root": ROOT_ID, "index": index, "paths": paths, "external_crates": external_crates}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("files", nargs="+", type=Path, help="CRATE.json, as rustdoc names it")
    crates = {file.stem: json.loads(file.read_bytes()) for file in sorted(parser.parse_args().files)}
    for name, crate in crates.items():
        if crate["format_version"] != FORMAT_VERSION:
            parser.error(f"{name} has format {crate['format_version']}: review ID_FIELDS and update FORMAT_VERSION")
    print(json.dumps(merge(crates)))


if __name__ == "__main__":
    main()
