"""Every public name of a release still exists, and accepts every call that it accepted then.

`released/` holds the names that each release added or extended. To add one:
`PYTHONPATH=src python tests/test_released.py VERSION`.
"""

import dataclasses
import inspect
import json
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import kvstore
import pytest

RELEASED = Path(__file__).with_name("released")
PROTOCOLS = {f"__{name}__" for name in ("init", "enter", "exit", "aenter", "aexit", "getitem", "iter", "len")}
REQUIRED = "requires "


def function_facts(function: Callable[..., Any]) -> Iterator[str]:
    """What a caller can rely on, and what the function requires of the caller."""
    if inspect.iscoroutinefunction(function):
        yield "coroutine"
    else:
        yield "async iterator" if inspect.isasyncgenfunction(function) else "function"
    for position, (name, parameter) in enumerate(inspect.signature(function).parameters.items()):
        if name == "self":
            continue
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield parameter.kind.description
            continue
        if parameter.kind != parameter.KEYWORD_ONLY:
            yield f"{name} at {position}"
        if parameter.kind != parameter.POSITIONAL_ONLY:
            yield f"keyword {name}"
        yield REQUIRED + name if parameter.default is parameter.empty else f"{name}={parameter.default!r}"


def interface() -> dict[str, list[str]]:
    facts: dict[str, list[str]] = {}
    for name in kvstore.__all__:
        item = getattr(kvstore, name)
        if not inspect.isclass(item):
            facts[name] = list(function_facts(item)) if callable(item) else []
            continue
        bases = [base for base in item.__mro__[1:] if base.__name__ in (*kvstore.__all__, "Exception", "Mapping")]
        facts[name] = [f"subclass of {base.__name__}" for base in bases]
        attributes = [field.name for field in dataclasses.fields(item)] if dataclasses.is_dataclass(item) else []
        if issubclass(item, Exception):
            attributes += vars(item("message"))
        for member, value in inspect.getmembers(item):
            if member.startswith("_") and member not in PROTOCOLS:
                continue
            if isinstance(value, property):
                attributes.append(member)
            elif inspect.isfunction(value) or inspect.ismethod(value):
                facts[f"{name}.{member}"] = list(function_facts(value))
        facts[name] += [f"attribute {attribute}" for attribute in attributes]
    return facts


def breaks(released: list[str], current: list[str]) -> list[str]:
    lost = [f"lost {fact}" for fact in released if fact not in current and not fact.startswith(REQUIRED)]
    return lost + [fact for fact in current if fact not in released and fact.startswith(REQUIRED)]


@pytest.mark.parametrize("version", ["0.3.0", "0.4.0"])
def test_released_interface_is_intact(version: str) -> None:
    released = json.loads((RELEASED / f"{version}.json").read_text())
    current = interface()
    assert released
    assert released.keys() - current.keys() == set()
    assert {name: found for name, facts in released.items() if (found := breaks(facts, current[name]))} == {}


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        (lambda key=0, ttl=None, extra=1: None, []),
        (lambda key, extra=1, ttl=None: None, ["lost ttl at 1"]),
        (lambda key, ttl=5: None, ["lost ttl=None"]),
        (lambda key, /, ttl=None: None, ["lost keyword key"]),
        (lambda key, ttl=None, *, extra: None, ["requires extra"]),
    ],
)
def test_only_incompatible_changes_are_breaks(changed: Callable[..., None], expected: list[str]) -> None:
    assert breaks(list(function_facts(lambda key, ttl=None: None)), list(function_facts(changed))) == expected


if __name__ == "__main__":
    recorded = [row for path in RELEASED.glob("*.json") for row in json.loads(path.read_text()).items()]
    added = [row for row in interface().items() if row not in recorded]
    if not added:
        print("this release added nothing, so it needs no file")
        sys.exit()
    rows = (f"  {json.dumps(name)}: {json.dumps(facts)}" for name, facts in added)
    with (RELEASED / f"{sys.argv[1]}.json").open("x") as file:
        file.write("{\n" + ",\n".join(rows) + "\n}\n")
