"""Adds the items that are new in a release to the compile-only test. Usage: generate.py DIRECTORY_WITH_RUSTDOC_JSON"""

import sys
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path

from recorded import BLOCK_END, BLOCK_START, Recorded
from rustdoc import Item, TypePrinter, Workspace

LIBRARIES = ["kvnode_api", "kvclient"]
# Dependencies come first, so that an item is listed under its own crate. kvsim-std and kvsim-deps only mirror std and
# other crates.
OTHERS = ["protocol", "text_file", "certificates", "config", "audit", "kvnode", "packets", "infra", "formats", "load"]
OTHERS += ["kvctl", "kvsim_world", "kvsim_daemon", "kvsim_cluster"]
TRAITS = {name: name for name in ("Clone", "Copy", "Default", "Eq", "Ord", "PartialEq", "Send", "Sync")} | {
    "Debug": "std::fmt::Debug",
    "Deserialize": "serde::Deserialize<'static>",
    "Display": "std::fmt::Display",
    "Error": "std::error::Error",
    "FromStr": "std::str::FromStr",
    "Hash": "std::hash::Hash",
    "Serialize": "serde::Serialize",
}


def needs_type_arguments(item: Item) -> bool:
    return any("lifetime" not in parameter["kind"] for parameter in item.inner.get("generics", {}).get("params", []))


def import_paths(workspace: Workspace, recorded: Recorded) -> Iterator[list[str]]:
    for module, exports in workspace.modules.items():
        names = [name for name in dict(exports) if f"{module}::{name}" not in recorded.paths]
        block = [f"use {module}::{{{', '.join(names)}}};"] if names else []
        for name, item in exports:
            path = f"{module}::{name}"
            if item and workspace.public_paths[item.definition] == path and not needs_type_arguments(item):
                methods = [method["name"] for _, method in item.methods() if not needs_type_arguments(method)]
                if new := sorted(method for method in methods if f"{path}::{method}" not in recorded.paths):
                    block.append(f"methods!({path}: {' '.join(new)});")
        yield block


def fields(item: Item) -> tuple[list[Item], bool]:
    """The public fields of a struct or variant, and whether a caller may assume that there are no others."""
    is_exhaustive = "non_exhaustive" not in item["attrs"]
    match item.inner["kind"]:
        case {"tuple": ids}:
            return item.children(ids), is_exhaustive and None not in ids
        case {"plain": named} | {"struct": named}:
            return item.children(named["fields"]), is_exhaustive and not named["has_stripped_fields"]
    return [], is_exhaustive


def pin_struct(item: Item, types: TypePrinter, generics: str) -> Iterator[str]:
    members, is_exhaustive = fields(item)
    if is_exhaustive:
        values = ", ".join(f"{field['name']}: any::<{types.type(field.inner)}>()" for field in members)
        yield f"fn _build{generics}() -> {types.self_type} {{ {item['name']} {{ {values} }} }}"
    elif members:
        reads = " ".join(f"let _: {types.type(field.inner)} = it.{field['name']};" for field in members)
        yield f"fn _read{generics}(it: {types.self_type}) {{ {reads} }}"


def pin_enum(item: Item, types: TypePrinter, generics: str) -> Iterator[str]:
    yield f"fn _match{generics}(it: {types.self_type}) {{ match it {{"
    for variant in item.children(item.inner["variants"]):
        members, is_exhaustive = fields(variant)
        pattern = [f"{field['name']}: f{index}" for index, field in enumerate(members)] + [".."] * (not is_exhaustive)
        reads = " ".join(f"let _: {types.type(field.inner)} = f{index};" for index, field in enumerate(members))
        yield f"{item['name']}::{variant['name']} {{{', '.join(pattern)}}} => {{{reads}}}"
    yield "_ => {} } }" if "non_exhaustive" in item["attrs"] else "} }"


def pin_value(path: str, item: Item, types: TypePrinter, outer: list[str]) -> str:
    """Calls a function or reads a constant, with the released types."""
    if item.kind != "function":
        return f"const _: {types.type(item.inner['type'])} = {path};"
    signature = item.inner["sig"]
    inputs, output = [types.type(node) for _, node in signature["inputs"]], types.type(signature["output"])
    parameters = sorted(outer + types.parameters(item.inner["generics"]))
    generics = f"<{', '.join(parameters)}>" if parameters else ""
    declared = ", ".join(f"a{index}: {name}" for index, name in enumerate(inputs))
    call = f"{path}({', '.join(f'a{index}' for index in range(len(inputs)))})"
    keyword, call = ("async fn", f"{call}.await") if item.inner["header"]["is_async"] else ("fn", call)
    body = f"-> {output} {{ {call} }}" if "impl " in output else f"{{ let _: {output} = {call}; }}"
    return f"{keyword} call_{item['name']}{generics}({declared}) {body}"


def pin_type(item: Item, workspace: Workspace) -> Iterator[str]:
    name, parameters = item["name"], [parameter["name"] for parameter in item.inner["generics"]["params"]]
    generics = f"<{', '.join(parameters)}>" if parameters else ""
    types = TypePrinter(workspace, item.crate, name + generics)
    if item.kind == "struct":
        yield from pin_struct(item, types, generics)
    else:
        yield " ".join(pin_enum(item, types, generics))
    blocks = [block.inner for block in item.children(item.inner["impls"])]
    traits = [it["trait"] for it in blocks if it["trait"] and not it["is_negative"] and not it["blanket_impl"]]
    if not generics and (known := sorted({trait["path"].split("::")[-1] for trait in traits} & TRAITS.keys())):
        yield f"fn _traits() where {name}: {' + '.join(TRAITS[trait] for trait in known)} {{}}"
    for block, method in item.methods():
        # `#[serde(remote = "Self")]` adds these for the crate's own implementations of the traits.
        if method["name"] in ("serialize", "deserialize"):
            continue
        types = TypePrinter(workspace, item.crate, types.type(block.inner["for"]) if generics else name)
        yield pin_value(f"{name}::{method['name']}", method, types, types.parameters(block.inner["generics"]))


def pin_libraries(workspace: Workspace) -> Iterator[list[str]]:
    for definition, path in workspace.public_paths.items():
        item = workspace.definitions[definition]
        if path.split("::")[0] not in LIBRARIES or item.kind == "module":
            continue
        types = TypePrinter(workspace, item.crate, "")
        if item.kind in ("struct", "enum"):
            yield [f"use {path};", *pin_type(item, workspace)]
        elif item.kind == "type_alias":
            yield [f"fn _alias(it: {path}) -> {types.type(item.inner['type'])} {{ it }}"]
        else:
            yield [pin_value(path, item, types, [])]


def write(path: Path, header: str, blocks: Iterable[list[str]]) -> None:
    wrapper = textwrap.TextWrapper(120, "    ", " " * 12, break_long_words=False, break_on_hyphens=False)
    text = "".join(BLOCK_START + "\n".join(map(wrapper.fill, block)) + BLOCK_END for block in blocks if block)
    path.write_text(header + text)


def main() -> None:
    workspace = Workspace([Path(sys.argv[1], f"{name}.json") for name in LIBRARIES + OTHERS])
    version = workspace.definitions["module", "kvclient"].crate["crate_version"]
    header = f"//! @generated from release {version} by generate.py. Do not edit.\n\n"
    directory = Path(__file__).parents[1] / "tests/released" / f"v{version.replace('.', '_')}"
    if directory.exists():
        sys.exit(f"{directory} exists, and a release's files are never written again; document the new release")

    recorded = Recorded(directory.parent)
    pins = map(recorded.without_known_pins, pin_libraries(workspace))
    directory.mkdir()
    write(directory / "paths.rs", header, import_paths(workspace, recorded))
    write(directory / "libraries.rs", header + "fn any<T>() -> T { unreachable!() }\n\n", pins)


if __name__ == "__main__":
    main()
