"""Reads rustdoc's JSON for several crates, follows re-exports between them, and prints its types as Rust source."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any


@dataclass(frozen=True)
class Item:
    """An item, with the documentation of the crate that defines it."""

    crate: Json
    id: int

    def __getitem__(self, key: str) -> Json:
        return self.crate["index"][str(self.id)][key]

    @property
    def kind(self) -> str:
        return str(next(iter(self["inner"])))

    @property
    def inner(self) -> Json:
        return self["inner"][self.kind]

    @property
    def definition(self) -> tuple[str, ...]:
        """The kind, then the path of the definition, which may pass through private modules."""
        summary = self.crate["paths"][str(self.id)]
        return (summary["kind"], *summary["path"])

    def children(self, ids: list[int | None]) -> list["Item"]:
        return [Item(self.crate, id) for id in ids if id is not None]

    def methods(self) -> Iterator[tuple["Item", "Item"]]:
        """Inherent functions and constants, each with its `impl` block."""
        for block in self.children(self.inner["impls"]) if self.kind in ("struct", "enum") else []:
            if block.inner["trait"] is None:
                yield from ((block, method) for method in self.children(block.inner["items"]))


class Workspace:
    def __init__(self, files: list[Path]) -> None:
        crates = [json.loads(file.read_text()) for file in files]
        items = [Item(crate, int(id)) for crate in crates for id in crate["paths"] if id in crate["index"]]
        self.definitions = {item.definition: item for item in items}
        self.public_paths: dict[tuple[str, ...], str] = {}
        self.modules: dict[str, list[tuple[str, Item | None]]] = {}
        roots = [Item(crate, crate["root"]) for crate in crates]
        self.public_paths.update((root.definition, root["name"]) for root in roots)
        for root in roots:
            self._walk(root["name"], root)

    def _exports(self, module: Item) -> Iterator[tuple[str, Item | None]]:
        for item in module.children(module.inner["items"]):
            if item.kind != "use":
                yield item["name"], item
                continue
            target: Item | None = Item(item.crate, item.inner["id"])
            if target and str(target.id) not in item.crate["index"]:
                # rustdoc omits some definitions, and then only the re-export is known.
                has_path = str(target.id) in item.crate["paths"]
                target = self.definitions.get(target.definition) if has_path else None
            if not item.inner["is_glob"]:
                yield item.inner["name"], target
            elif target:
                yield from self._exports(target)

    def _walk(self, path: str, module: Item) -> None:
        self.modules[path] = sorted(self._exports(module), key=lambda export: export[0])
        for name, item in self.modules[path]:
            if item and item.definition not in self.public_paths:
                self.public_paths[item.definition] = f"{path}::{name}"
                if item.kind == "module":
                    self._walk(f"{path}::{name}", item)


@dataclass
class TypePrinter:
    workspace: Workspace
    crate: Json
    self_type: str

    def path(self, node: Json) -> str:
        definition = Item(self.crate, node["id"]).definition
        _, crate, *modules, name = definition
        if name in ("Box", "Option", "Result", "String", "Vec") and modules != ["io", "error"]:
            foreign = name
        elif crate in ("alloc", "core", "std"):
            foreign = f"std::{modules[0]}::{name}"
        else:
            # rustdoc does not know the public paths of other projects. Most export their types at the root.
            foreign = "::".join([crate, *modules, name] if crate == "futures_core" else [crate, name])
        return self.workspace.public_paths.get(definition, foreign) + self._arguments(node["args"])

    def _arguments(self, node: Json) -> str:
        if node is None:
            return ""
        if call := node.get("parenthesized"):
            return f"({', '.join(map(self.type, call['inputs']))}) -> {self.type(call['output'])}"
        node = node["angle_bracketed"]
        parts = [argument.get("lifetime") or self.type(argument["type"]) for argument in node["args"]]
        parts += [f"{it['name']} = {self.type(it['binding']['equality']['type'])}" for it in node["constraints"]]
        return f"<{', '.join(parts)}>" if parts else ""

    def bounds(self, nodes: Json) -> str:
        return " + ".join(
            it.get("outlives") or self.path(it["trait_bound"]["trait"]) for it in nodes if "use" not in it
        )

    def type(self, node: Json) -> str:
        match node:
            case None:
                return "()"
            case {"generic": "Self"}:
                return self.self_type
            case {"primitive": str(name)} | {"generic": str(name)}:
                return name
            case {"resolved_path": path}:
                return self.path(path)
            case {"borrowed_ref": {"lifetime": lifetime, "is_mutable": is_mutable, "type": target}}:
                return f"&{lifetime + ' ' if lifetime else ''}{'mut ' * is_mutable}{self.type(target)}"
            case {"slice": element}:
                return f"[{self.type(element)}]"
            case {"array": {"type": element, "len": length}}:
                return f"[{self.type(element)}; {length}]"
            case {"tuple": elements}:
                return f"({', '.join(map(self.type, elements))})"
            case {"impl_trait": bounds}:
                return f"impl {self.bounds(bounds)}"
            case {"dyn_trait": {"traits": traits}}:
                return f"(dyn {' + '.join(self.path(it['trait']) for it in traits)})"
        raise ValueError(f"cannot print the type {node}; add a case to TypePrinter.type")

    def parameters(self, generics: Json) -> list[str]:
        """Declarations of generic parameters, except those that `impl Trait` arguments stand for."""
        declared = []
        for parameter in generics["params"]:
            name, kind = parameter["name"], parameter["kind"].get("type", {})
            if kind.get("is_synthetic"):
                continue
            bounds = list(kind.get("bounds", []))
            for predicate in (it["bound_predicate"] for it in generics["where_predicates"]):
                bounds += predicate["bounds"] if predicate["type"] == {"generic": name} else []
            declared.append(f"{name}: {self.bounds(bounds)}" if bounds else name)
        return declared
