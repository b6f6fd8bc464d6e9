#!/usr/bin/env python3
"""Writes rust-api.txt of a release: Rust code that uses each item of the modules that are for users.

A line without indentation is a path. Each indented line below it has the name of a member, and code that uses this member and calls the
item `It`. Lines that an earlier release has recorded are left out. The crate in `api/` compiles the rest.
"""

import argparse
import contextlib
import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from rust_syntax import Crates, Generics, Item, Json, Syntax, UnnameableError, angled, variant

HERE = Path(__file__).resolve().parent
FILE = "rust-api.txt"
FORMATS = ("codec", "message", "record", "text", "types")
# As in docs/reference/rust-api.md. An item with several paths is checked under the first.
FOR_USERS = (*(f"millrace_engine::{name}" for name in FORMATS),
             *(f"millrace::{name}" for name in ("protocol", "for_each_request", "config", "cli", "launch")), "millrace_client",
             *(f"millrace_formats::{name}" for name in FORMATS), "millrace_protocol")
# Traits that a program cannot name, and automatic ones that follow from private fields and that programs rarely need.
IGNORED_TRAITS = {"StructuralPartialEq", "TrivialClone", "Drop", "Freeze", "Unpin", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe"}
NO_GENERICS = Generics([], [], [])
STATIC = "'static"

Members = Iterator[tuple[str, str]]


def call(syntax: Syntax, outer: Generics, path: str, function: Json) -> str:
    """A function with the released signature, which calls the current one."""
    own, inputs, result = syntax.generics(function["generics"]), function["sig"]["inputs"], syntax
    types = [syntax.type(value) for _, value in inputs]
    # In a method, the result borrows from `self`.
    if inputs and inputs[0][0] == "self" and types[0].startswith("&") and not types[0].startswith("&'"):
        types[0], result, outer = f"&'it {types[0][1:]}", replace(syntax, elided="'it"), outer + Generics([], ["'it"], [])
    output = f" -> {result.type(function['sig']['output'])}" if function["sig"]["output"] else ""
    explicit = angled([name for name in own.names if not name.startswith("'")])
    body = f"{path}{'::' if explicit else ''}{explicit}({', '.join(f'a{at}' for at in range(len(types)))})"
    qualifiers = "".join(f"{word} " for word in ("const", "async", "unsafe") if function["header"][f"is_{word}"])
    signature = f"({', '.join(f'a{at}: {text}' for at, text in enumerate(types))}){output}"
    return qualifiers + (outer + own).function(signature, body + (".await" if function["header"]["is_async"] else ""))


def value(syntax: Syntax, generics: Generics, path: str, item: Json) -> Iterator[str]:
    """Uses a function or a constant."""
    kind, it = variant(item["inner"])
    with contextlib.suppress(UnnameableError):
        if kind == "function":
            yield call(syntax, generics, path, it)
        elif kind in ("constant", "assoc_const"):
            yield generics.function(f"() -> {replace(syntax, elided=STATIC).type(it['type'])}", path)
        elif kind == "static":
            yield generics.function(f"() -> &'static {replace(syntax, elided=STATIC).type(it['type'])}", f"&{path}")


def field_types(syntax: Syntax, numbers: list[int | None]) -> dict[str, str]:
    types = {}
    for field in syntax.crates.members(syntax.crate, numbers):
        types[field["name"]] = "_"
        with contextlib.suppress(UnnameableError):
            types[field["name"]] = syntax.type(field["inner"]["struct_field"])
    return types


def constructor(syntax: Syntax, generics: Generics, path: str, numbers: list[int | None]) -> str:
    arguments = ", ".join(f"any::<{text}>()" for text in field_types(syntax, numbers).values())
    return generics.function(f"() -> {syntax.own}", f"{path}({arguments})")


def fields(syntax: Syntax, generics: Generics, struct: Json) -> Members:
    if struct["kind"] == "unit":
        yield "()", generics.function(f"() -> {syntax.own}", "It")
        return
    kind, content = variant(struct["kind"])
    if kind == "tuple" and None not in content:
        yield "()", constructor(syntax, generics, "It", content)
    for name, text in field_types(syntax, content if kind == "tuple" else content["fields"]).items():
        code = f"r#{name}" if name in ("match", "type") else name
        generic = generics.function(f"(it: &{syntax.own})", f"let _: *const {text} = &raw const it.{code};")
        yield name, generic if generics.names else f"field!({code}: {text});"


def variants(syntax: Syntax, generics: Generics, enum: Json) -> Members:
    for each in syntax.crates.members(syntax.crate, enum["variants"]):
        path, shape = f"It::{each['name']}", each["inner"]["variant"]["kind"]
        if shape == "plain":
            yield each["name"], generics.function(f"() -> {syntax.own}", path)
        elif "tuple" in shape:
            yield each["name"], constructor(syntax, generics, path, shape["tuple"])
        else:
            types = field_types(syntax, shape["struct"]["fields"])
            uses = " ".join(f"let _: *const {text} = &raw const *{name};" for name, text in types.items())
            yield each["name"], generics.function(f"(it: &{syntax.own})", f"if let {path} {{ {', '.join([*types, '..'])} }} = it {{ {uses} }}")


def implementations(outer: Syntax, numbers: list[int | None]) -> Members:
    """Uses the methods and constants of a type, and its traits."""
    plain = []
    for block in (each["inner"]["impl"] for each in outer.crates.members(outer.crate, numbers)):
        trait = block["trait"] and block["trait"]["path"].rsplit("::", 1)[-1]
        if block["blanket_impl"] or block["is_negative"] or trait in IGNORED_TRAITS:
            continue
        with contextlib.suppress(UnnameableError):
            syntax = replace(outer, own=outer.type(block["for"]))
            generics, items = syntax.generics(block["generics"]), outer.crates.members(outer.crate, block["items"])
            if rank(syntax.own) == len(FOR_USERS) and syntax.own.startswith("millrace"):
                # A conversion into an internal type is a part of that type.
                continue
            if not trait:
                yield from ((it["name"], code) for it in items for code in value(syntax, generics, f"<{syntax.own}>::{it['name']}", it))
                continue
            types = [f"{it['name']} = {syntax.type(it['inner']['assoc_type']['type'])}" for it in items if "assoc_type" in it["inner"]]
            bound = syntax.path(block["trait"], tuple(types))
            if syntax.own == "It" and "<" not in bound:
                plain.append(bound)
            elif not (block["is_synthetic"] and generics.conditions):
                static = replace(syntax, elided=STATIC)
                # Without modules and spaces, as in `From<Error>`.
                name = re.sub(r"\w+::|'\w+|[& ]", "", syntax.path(block["trait"]))
                bound = static.path(block["trait"], tuple(types))
                yield name, generics.function(f"(it: {static.type(block['for'])}) -> impl {bound}", "it")
    if plain:
        yield "traits", f"implements!({' + '.join(sorted(plain))});"


def members(crates: Crates, item: Item) -> Members:
    syntax, (kind, it) = Syntax(crates, item.crate), variant(crates[item]["inner"])
    if kind not in ("struct", "enum", "trait", "type_alias"):
        yield from (("signature", code) for code in value(syntax, NO_GENERICS, "It", crates[item]))
        return
    generics = syntax.generics(it["generics"])
    syntax = replace(syntax, own=f"It{angled(generics.names)}")
    if kind == "type_alias":
        yield "signature", generics.function(f"(it: {syntax.own}) -> {syntax.type(it['type'])}", "it")
    elif kind == "trait":
        implementor, generics = replace(syntax, own="Own"), generics + Generics([], [f"Own: {syntax.own}"], [])
        for each in crates.members(item.crate, it["items"]):
            yield from ((each["name"], code) for code in value(implementor, generics, f"<Own as {syntax.own}>::{each['name']}", each))
        # The types of the release list their traits themselves.
        def is_foreign(block: Json) -> bool:
            target = block["inner"]["impl"]["for"].get("resolved_path")
            return not (target and crates.resolve(item.crate, target["id"]))
        yield from implementations(syntax, [block["id"] for block in crates.members(item.crate, it["implementations"]) if is_foreign(block)])
    else:
        yield from (fields if kind == "struct" else variants)(syntax, generics, it)
        yield from implementations(syntax, it["impls"])


def rank(path: str) -> int:
    """The position of the module of a path in `FOR_USERS`, or the length of that list."""
    return next((at for at, module in enumerate(FOR_USERS) if f"{path}::".startswith(f"{module}::")), len(FOR_USERS))


def describe(crates: Crates) -> dict[str, list[str]]:
    """Returns the lines of each path."""
    exports = [export for crate, document in crates.documents.items() for export in crates.exports(Item(crate, document["root"]), crate)]
    exports.sort(key=lambda export: (rank(export[0]), export[0].count("::"), export[0]))
    crates.names = {item: path for path, item in reversed(exports) if item}
    described: dict[str, list[str]] = {}
    for path, item in exports:
        if rank(path) < len(FOR_USERS):
            lines = described.setdefault(path, [])
            if item and crates.names[item] == path:
                crates.names[item] = "It"
                lines += [f"  {name} {code}" for name, code in members(crates, item)]
                crates.names[item] = path
    return described


def recorded() -> set[tuple[str, str]]:
    """The lines that the releases have recorded, each with its path."""
    lines, path = set(), ""
    for file in HERE.glob(f"*/{FILE}"):
        for line in file.read_text().splitlines():
            path = path if line.startswith(" ") else line
            lines.add((path, line))
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rustdoc", type=Path, help="folder with the JSON files of the release")
    parser.add_argument("commit", help="the released commit, as in the name of its folder")
    arguments = parser.parse_args()
    known, lines = recorded(), []
    for path, all_lines in sorted(describe(Crates(arguments.rustdoc)).items()):
        new = [line for line in dict.fromkeys(all_lines) if (path, line) not in known]
        if new or (path, path) not in known:
            lines += [path, *new]
    with (HERE / arguments.commit / FILE).open("x") as file:
        file.writelines(f"{line}\n" for line in lines)


if __name__ == "__main__":
    main()
