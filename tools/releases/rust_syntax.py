"""Reads the JSON in which rustdoc describes crates, and writes its types, bounds and generics as Rust."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

Json = dict[str, Any]
PRELUDE = {"std::option::Option", "std::result::Result", "std::vec::Vec", "std::string::String", "std::boxed::Box", "std::clone::Clone",
           "std::default::Default", "std::cmp::PartialEq", "std::cmp::Eq", "std::cmp::PartialOrd", "std::cmp::Ord", "std::marker::Copy",
           "std::marker::Send", "std::marker::Sync", "std::marker::Sized", "std::convert::From", "std::iter::Iterator", "std::fmt::Debug"}
# Crates whose items users name through another crate.
FACADES = {"core": "std", "alloc": "std", "serde_core": "serde", "clap_builder": "clap"}
# Modules of the standard library whose parents do not export their items.
PUBLIC_SUBMODULES = {"atomic", "mpsc", "fd"}


class UnnameableError(Exception):
    """A program cannot write this type."""


def variant(value: Json) -> tuple[str, Any]:
    """The name and the content of a value of an enum."""
    [(kind, content)] = value.items()
    return kind, content


@dataclass(frozen=True)
class Item:
    crate: str
    id: int


class Crates:
    """The crates of one release."""

    def __init__(self, folder: Path) -> None:
        self.documents: dict[str, Json] = {file.stem: json.loads(file.read_text()) for file in sorted(folder.glob("*.json"))}
        self.definitions = {(tuple(entry["path"]), entry["kind"]): Item(crate, int(number))
                            for crate, document in self.documents.items()
                            for number, entry in document["paths"].items() if entry["crate_id"] == 0}
        # The path by which the checks name each item.
        self.names: dict[Item, str] = {}

    def __getitem__(self, item: Item) -> Json:
        entry: Json = self.documents[item.crate]["index"][str(item.id)]
        return entry

    def members(self, crate: str, numbers: list[int | None]) -> list[Json]:
        return [self[Item(crate, number)] for number in numbers if number is not None]

    def resolve(self, crate: str, number: int) -> Item | None:
        """Finds the definition of an item, if a crate of the release has it."""
        document = self.documents[crate]
        if document["index"].get(str(number), {}).get("crate_id") == 0:
            return Item(crate, number)
        entry = document["paths"].get(str(number))
        return self.definitions.get((tuple(entry["path"]), entry["kind"])) if entry else None

    def exports(self, item: Item, path: str) -> Iterator[tuple[str, Item | None]]:
        """Yields the public paths below a module."""
        for child in self.members(item.crate, self[item]["inner"].get("module", {}).get("items", [])):
            kind, content = variant(child["inner"])
            target = self.resolve(item.crate, content["id"] if kind == "use" else child["id"])
            if kind == "use" and content["is_glob"]:
                name = path
            else:
                name = f"{path}::{content['name'] if kind == 'use' else child['name']}"
                yield name, target
            if target:
                yield from self.exports(target, name)

    def name(self, crate: str, number: int) -> str:
        if (item := self.resolve(crate, number)) in self.names and item:
            return self.names[item]
        entry = self.documents[crate]["paths"].get(str(number))
        # Our crates without a document are internal.
        if not entry or entry["path"][0].startswith("millrace"):
            raise UnnameableError
        root, *modules, name = entry["path"]
        root = FACADES.get(root, root)
        kept = modules[:1] + [module for module in modules[1:] if module in PUBLIC_SUBMODULES] if root == "std" else []
        path = "::".join([root, *kept, name])
        return str(name) if path in PRELUDE else path


@dataclass(frozen=True)
class Syntax:
    """Writes the types of one crate. `own` replaces `Self`, and `elided` replaces lifetimes without a name."""

    crates: Crates
    crate: str
    own: str = "Self"
    elided: str = "'_"

    def lifetime(self, name: str | None) -> str:
        return self.elided if name in (None, "'_") else str(name)

    def type(self, value: Json) -> str:
        kind, it = variant(value)
        match kind:
            case "resolved_path":
                return self.path(it)
            case "generic" | "primitive":
                return {"Self": self.own, "never": "!"}.get(it, str(it))
            case "tuple":
                return f"({', '.join(map(self.type, it))}{',' if len(it) == 1 else ''})"
            case "slice":
                return f"[{self.type(it)}]"
            case "array":
                return f"[{self.type(it['type'])}; {it['len']}]"
            case "borrowed_ref":
                target = self.type(it["type"])
                lifetime = f"{self.lifetime(it['lifetime'])} ".removeprefix("'_ ")
                return f"&{lifetime}{'mut ' if it['is_mutable'] else ''}{f'({target})' if ' + ' in target else target}"
            case "impl_trait":
                return f"impl {self.bounds(it)}"
            case "dyn_trait":
                return "dyn " + " + ".join(filter(None, [*(self.path(each["trait"]) for each in it["traits"]), it["lifetime"]]))
            case "function_pointer":
                return "fn" + self.call([each for _, each in it["sig"]["inputs"]], it["sig"]["output"])
            case "qualified_path":
                trait = f" as {self.path(it['trait'])}" if it["trait"] and it["trait"]["path"] else ""
                return f"<{self.type(it['self_type'])}{trait}>::{it['name']}"
        raise NotImplementedError(f"types of the kind {kind}")

    def call(self, inputs: list[Json], output: Json | None) -> str:
        inner = replace(self, elided="'_")
        return f"({', '.join(map(inner.type, inputs))})" + (f" -> {inner.type(output)}" if output else "")

    def path(self, path: Json, constraints: tuple[str, ...] = ()) -> str:
        name, arguments = self.crates.name(self.crate, path["id"]), []
        kind, content = variant(path["args"] or {"angle_bracketed": {"args": [], "constraints": []}})
        if kind == "parenthesized":
            return name + self.call(content["inputs"], content["output"])
        for kind, it in map(variant, content["args"]):
            arguments.append(self.lifetime(it) if kind == "lifetime" else self.type(it) if kind == "type" else it["expr"])
        for constraint in content["constraints"]:
            kind, it = variant(constraint["binding"])
            arguments.append(constraint["name"] + (f" = {self.type(it['type'])}" if kind == "equality" else f": {self.bounds(it)}"))
        return name + angled([*arguments, *constraints])

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(self.lifetime(it) if kind == "outlives" else ("?" if it["modifier"] == "maybe" else "") + self.path(it["trait"])
                          for kind, it in map(variant, bounds) if kind != "use")

    def generics(self, generics: Json) -> "Generics":
        result = Generics([], [], [])
        for parameter in generics["params"]:
            name, (kind, it) = parameter["name"], variant(parameter["kind"])
            if kind == "type" and it["is_synthetic"]:
                continue
            bounds = self.type(it["type"]) if kind == "const" else self.bounds(it["bounds"]) if kind == "type" else " + ".join(it["outlives"])
            result.names.append(name)
            result.parameters.append(f"{'const ' if kind == 'const' else ''}{name}{': ' if bounds else ''}{bounds}")
        for kind, it in map(variant, generics["where_predicates"]):
            result.conditions.append(f"{self.type(it['type'])}: {self.bounds(it['bounds'])}" if kind == "bound_predicate"
                                     else f"{it['lifetime']}: {' + '.join(it['outlives'])}")
        return result


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


@dataclass(frozen=True)
class Generics:
    names: list[str]
    parameters: list[str]
    conditions: list[str]

    def __add__(self, other: "Generics") -> "Generics":
        return Generics(self.names + other.names, self.parameters + other.parameters, self.conditions + other.conditions)

    def function(self, signature: str, body: str) -> str:
        """A function with these generics."""
        parameters = angled(sorted(self.parameters, key=lambda parameter: not parameter.startswith("'")))
        return f"fn f{parameters}{signature}{' where ' if self.conditions else ''}{', '.join(self.conditions)} {{ {body} }}"
