"""Prints a Rust module that uses the whole public API of evenkeel_client, given a directory of rustdoc JSON.

Further arguments name the modules of earlier releases, whose checks are omitted.
It runs once per release; docs/internals/versions.md has the commands.
"""

import json
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
CLIENT = "evenkeel_client"
# Unstable traits, and auto traits that depend on private details which callers do not rely on.
IGNORED_TRAITS = {"StructuralPartialEq", "TrivialClone", "Freeze", "UnsafeUnpin", "UnwindSafe", "RefUnwindSafe"}
# The client does not export these crates, so callers cannot use their traits.
IGNORED_CRATES = {"rkyv", "bytecheck"}
# Async functions whose futures the compiler cannot prove to be `Send`.
NOT_SEND = {"accept_loss"}
PUBLIC_PATHS = {
    "tokio::sync::mpsc::bounded::Sender": "tokio::sync::mpsc::Sender",
    "rustls_pki_types::pem::Error": "rustls::pki_types::pem::Error",
}
PRELUDE = {
    "AsRef", "Box", "Clone", "Copy", "Default", "DoubleEndedIterator", "Drop", "Eq", "ExactSizeIterator", "Extend",
    "Fn", "FnMut", "FnOnce", "From", "FromIterator", "Future", "Into", "IntoFuture", "IntoIterator", "Iterator",
    "Option", "Ord", "PartialEq", "PartialOrd", "Send", "Sized", "String", "Sync", "TryFrom", "Unpin", "Vec",
}


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


def foreign_path(path: list[str]) -> str:
    """The public path of another project's item. Rustdoc gives the path of its definition."""
    crate, name = path[0], path[-1]
    if crate in ("core", "alloc", "std"):
        return name if name in PRELUDE or path[1] == "result" else f"std::{path[1]}::{name}"
    if crate in ("serde_core", "rkyv") and len(path) > 2:
        return f"{crate.removesuffix('_core')}::{path[1]}::{name}"
    return PUBLIC_PATHS.get("::".join(path), f"{crate.replace('rustls_', 'rustls::')}::{name}")


class Api:
    """The items of all crates, keyed by the paths of their definitions."""

    def __init__(self, directory: Path) -> None:
        crates = {file.stem: json.loads(file.read_text()) for file in sorted(directory.glob("evenkeel_*.json"))}
        self.items: dict[str, tuple[Json, Json]] = {
            self.key(crate, item["id"]): (crate, item)
            for crate in crates.values()
            for item in crate["index"].values()
        }
        self.paths: dict[str, list[str]] = {}
        self.walk(self.key(crates[CLIENT], crates[CLIENT]["root"]), [])
        self.exported = {key: sorted(paths, key=len) for key, paths in self.paths.items()}
        # Grows by types that callers can reach through fields and results, but cannot name.
        self.reachable = sorted(self.exported, key=lambda key: self.exported[key][0])
        for name, crate in crates.items():
            self.walk(self.key(crate, crate["root"]), [name])

    @staticmethod
    def key(crate: Json, number: int) -> str:
        # Private modules have no path.
        summary = crate["paths"].get(str(number), {"kind": id(crate), "path": [str(number)]})
        return f"{summary['kind']} {'::'.join(summary['path'])}"

    def walk(self, key: str, path: list[str]) -> None:
        crate, item = self.items[key]
        if "module" not in item["inner"]:
            self.paths.setdefault(key, []).append("::".join(path))
            return
        for number in item["inner"]["module"]["items"]:
            child = crate["index"][str(number)]
            child = child["inner"].get("use", child)
            self.walk(self.key(crate, child["id"]), path if child.get("is_glob") else [*path, child["name"]])

    def name(self, crate: Json, number: int) -> str:
        key = self.key(crate, number)
        if key not in self.paths:
            return foreign_path(crate["paths"][str(number)]["path"])
        if key not in self.reachable:
            self.reachable.append(key)
        return self.exported.get(key, self.paths[key])[0]


@dataclass
class Printer:
    """Prints the checks of one item. `@` stands for a unique name."""

    api: Api
    crate: Json
    is_exported: bool
    self_type: str = "Self"

    def children(self, numbers: list[int | None]) -> list[Json]:
        return [self.crate["index"][str(number)] for number in numbers if number is not None]

    def path(self, path: Json, more: tuple[str, ...] = ()) -> str:
        name = self.api.name(self.crate, path["id"])
        kind, arguments = tagged(path["args"] or {"angle_bracketed": {"args": [], "constraints": []}})
        if kind == "parenthesized":
            output = f" -> {self.type(arguments['output'])}" if arguments["output"] else ""
            return f"{name}({', '.join(map(self.type, arguments['inputs']))}){output}"
        bound = [f"{one['name']} = {self.type(one['binding']['equality'])}" for one in arguments["constraints"]]
        return name + angled([*map(self.type, arguments["args"]), *bound, *more])

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(map(self.type, bounds))

    def type(self, node: Json) -> str:
        kind, of = tagged(node)
        match kind:
            case "primitive" | "lifetime" | "outlives" | "param" | "generic":
                return self.self_type if of == "Self" else of
            case "type":
                return self.type(of)
            case "const":
                return of["expr"]
            case "resolved_path":
                return self.path(of)
            case "trait_bound":
                return "?" * (of["modifier"] == "maybe") + self.path(of["trait"])
            case "use":
                return f"use<{', '.join(map(self.type, of))}>"
            case "borrowed_ref":
                target = self.type(of["type"])
                target = f"({target})" if " + " in target else target
                return f"&{of['lifetime'] + ' ' if of['lifetime'] else ''}{'mut ' * of['is_mutable']}{target}"
            case "tuple":
                return f"({', '.join(map(self.type, of))}{',' * (len(of) == 1)})"
            case "slice":
                return f"[{self.type(of)}]"
            case "array":
                return f"[{self.type(of['type'])}; {of['len']}]"
            case "impl_trait":
                return f"impl {self.bounds(of)}"
            case "dyn_trait":
                traits = [self.path(one["trait"]) for one in of["traits"]]
                return "dyn " + " + ".join(filter(None, [*traits, of["lifetime"]]))
            case "qualified_path":
                return f"<{self.type(of['self_type'])} as {self.path(of['trait'])}>::{of['name']}"
        raise ValueError(f"unknown kind of type: {node}")

    def generics(self, *scopes: Json) -> tuple[list[str], str]:
        """The parameters and the where clause."""
        parameters, clauses = [], []
        for scope in scopes:
            for parameter in scope["params"]:
                name, (kind, of) = parameter["name"], tagged(parameter["kind"])
                if kind == "const":
                    parameters.append(f"const {name}: {self.type(of['type'])}")
                elif not of.get("is_synthetic"):
                    parameters.append(f"{name}: {self.bounds(of['bounds'])}" if of.get("bounds") else name)
            for _, of in map(tagged, scope["where_predicates"]):
                clauses.append(f"{self.type(of['type'])}: {self.bounds(of['bounds'])}")
        clauses = [clause for clause in clauses if "rkyv" not in clause]
        return sorted(parameters, key=lambda one: one[0] != "'"), f" where {', '.join(clauses)}" * bool(clauses)

    def call(self, path: str, function: Json, *outer: Json) -> str:
        """A function with the same signature that calls this one."""
        parameters, where = self.generics(*outer, function["generics"])
        signature, header = function["sig"], function["header"]
        inputs = [self.type(of) for _, of in signature["inputs"]]
        output = f" -> {self.type(signature['output'])}" if signature["output"] else ""
        if inputs and signature["inputs"][0][0] == "self" and re.match("&(?!')", inputs[0]):
            explicit = re.sub("&(?!')", "&'s ", output).replace("'_", "'s")
            if explicit != output:
                parameters, inputs[0], output = ["'s", *parameters], "&'s " + inputs[0][1:], explicit
        names = "abcdefghijkl"[: len(inputs)]
        own = [one.removeprefix("const ").split(":")[0] for one in self.generics(function["generics"])[0]]
        types = angled([one for one in own if one[0] != "'"])
        body = f"{path}{'::' * bool(types)}{types}({', '.join(names)})"
        if header["is_async"]:
            is_generic = any(one[0] != "'" for one in parameters) or any("impl " in one for one in inputs)
            body = f"{body}.await" if is_generic or path.split("::")[-1] in NOT_SEND else f"send({body}).await"
        keyword = "const " * header["is_const"] + "async " * header["is_async"]
        arguments = ", ".join(f"{name}: {of}" for name, of in zip(names, inputs))
        return f"{keyword}fn @{angled(parameters)}({arguments}){output}{where} {{ {body} }}"

    def is_exhaustive(self, item: Json) -> bool:
        return self.is_exported and "non_exhaustive" not in item["attrs"]

    def fields(self, path: str, item: Json) -> tuple[str, list[tuple[str, str]]]:
        """The pattern of a struct or a variant, with the name and the type of each binding."""
        kind, of = tagged(tagged(item["inner"])[1]["kind"])
        if of is None:
            return path, []
        numbers = of if kind == "tuple" else of["fields"]
        has_private = None in of if kind == "tuple" else of["has_stripped_fields"]
        rest = [".."] * (has_private or not self.is_exhaustive(item))
        prefix = "v" * (kind == "tuple")
        fields = [(prefix + one["name"], self.type(one["inner"]["struct_field"])) for one in self.children(numbers)]
        names = [name for name, _ in fields]
        if kind == "tuple" and not rest:
            return f"{path}({', '.join(names)})", fields
        return f"{path} {{ {', '.join([f'{name[1:]}: {name}' if prefix else name for name in names] + rest)} }}", fields

    def shape(self, path: str, item: Json) -> Iterator[str]:
        """A struct literal where callers can write one, else a match."""
        kind, of = tagged(item["inner"])
        parameters = angled(self.generics(of["generics"])[0])
        full = self.self_type = path + angled([one["name"] for one in of["generics"]["params"]])
        if kind == "struct":
            arms = [self.fields(path, item)]
            pattern, fields = arms[0]
            if ".." not in pattern:
                yield f"fn @{parameters}({', '.join(map(': '.join, fields))}) -> {full} {{ {pattern} }}"
            if ".." not in pattern or not fields:
                return
        else:
            arms = [self.fields(f"{path}::{one['name']}", one) for one in self.children(of["variants"])]
            arms += [("_", [])] * (not self.is_exhaustive(item))
        yield f"fn @{parameters}(a: &{full}) {{ match a {{"
        for pattern, fields in arms:
            yield f"    {pattern} => {{ {''.join(f'is::<{of}>({name}); ' for name, of in fields)}}}"
        yield "} }"

    def impls(self, numbers: list[int]) -> Iterator[str]:
        traits: dict[tuple[str, str, str], list[str]] = {}
        for block in (one["inner"]["impl"] for one in self.children(numbers)):
            trait, members = block["trait"], self.children(block["items"])
            origin = self.crate["paths"][str(trait["id"])]["path"] if trait else [""]
            is_ignored = origin[0] in IGNORED_CRATES or origin[-1] in IGNORED_TRAITS
            if block["blanket_impl"] or block["is_negative"] or is_ignored:
                continue
            known = len(self.api.reachable)
            self.self_type = self.type(block["for"])
            if not trait:
                for member in members:
                    yield from self.item(f"<{self.self_type}>::{member['name']}", member, block["generics"])
                continue
            types = [(one["name"], one["inner"].get("assoc_type")) for one in members]
            bound = self.path(trait, tuple(f"{name} = {self.type(of['type'])}" for name, of in types if of))
            parameters, where = self.generics(block["generics"])
            # An impl that mentions an internal type or trait is internal.
            del self.api.reachable[known:]
            if "evenkeel_" not in bound and not (self.is_exported and "evenkeel_" in self.self_type):
                bound = re.sub("&(?!')", "&'static ", bound).replace("'_", "'static")
                traits.setdefault((angled(parameters), self.self_type, where), []).append(bound)
        for (declared, target, where), bounds in traits.items():
            yield f"fn @{declared}(a: Box<{target}>) -> Box<impl ?Sized + {' + '.join(bounds)}>{where} {{ a }}"

    def trait(self, path: str, trait: Json) -> Iterator[str]:
        """An impl outside the crate, and those inside it."""
        yield f"impl {path} for Caller {{"
        for member in self.children(trait["items"]):
            signature = member["inner"]["function"]["sig"]
            inputs = ", ".join(f"{name}: {self.type(of)}" for name, of in signature["inputs"])
            output = self.type(signature["output"] or {"tuple": []})
            yield f"    fn {member['name']}({inputs}) -> {output} {{ unreachable!() }}"
        yield "}"
        yield from self.impls(trait["implementations"])

    def item(self, path: str, item: Json, *outer: Json) -> Iterator[str]:
        kind, of = tagged(item["inner"])
        match kind:
            case "function":
                yield self.call(path, of, *outer)
            case "constant" | "assoc_const":
                yield f"const _: {self.type(of['type'])} = {path};"
            case "type_alias":
                parameters = angled(self.generics(of["generics"])[0])
                yield f"fn @{parameters}(a: {path}{parameters}) -> {self.type(of['type'])} {{ a }}"
            case "struct" | "enum":
                yield from self.shape(path, item)
                yield from self.impls(of["impls"])
            case "trait":
                yield from self.trait(path, of)
            case _:
                raise ValueError(f"unknown kind of item: {kind} {path}")


def checks(text: str) -> list[str]:
    """Splits generated code into top-level items, with `@` in place of function names."""
    return re.findall(r"^\w.*(?:\n[ }].*)*", re.sub(r"\bfn f\d+", "fn @", text), re.MULTILINE)


def main() -> None:
    api = Api(Path(sys.argv[1]))
    frozen = {check for file in sys.argv[2:] for check in checks(Path(file).read_text())}
    print("//! What a release added to the API, generated by `freeze.py`. Never edit this file to make it compile.\n")
    print(f"use super::{{is, send}};\nuse {CLIENT}::*;\n\nstruct Caller;\n")
    count = 0
    for key in api.reachable:
        crate, item = api.items[key]
        lines = [f"use {CLIENT}::{alias} as _;" for alias in api.exported.get(key, [])[1:]]
        lines += Printer(api, crate, key in api.exported).item(api.name(crate, item["id"]), item)
        for check in checks("\n".join(lines)):
            if check not in frozen:
                count += "@" in check
                print(check.replace("@", f"f{count}"))


if __name__ == "__main__":
    main()
