"""Goal: every part of a peer gets what it needs when it is built, so that the type checker finds a missing wire
(docs/internals/architecture.md)."""

import ast
import re
from collections.abc import Iterator
from functools import cache

import pytest

from tests.support.sources import assert_none, sources

STATE = {
    "Buffer.on_return": "set for one loan",
    "ChunkIndex.is_gone": "set only while the census runs",
    "Judged.confirm": "given for one request",
    "ObjectPut.keys": "given for one request",
    "Permit.check_rights": "set for one request",
    "Pulled.is_paused": "given for one pull",
    "Receipt.on_change": "set for one confirmation",
}
"""Functions that come and go while a peer runs. They connect no parts."""

BUILDERS = (
    "peer/runtime/assembly.py",
    "peer/runtime/core.py",
    "peer/runtime/object_layer.py",
    "peer/runtime/peer.py",
    "peer/replication/replica.py",
    "peer/replication/healing/service.py",
)
OPTIONAL = {
    "Keyring.masters": "commands read keys without master keys",
    "Proxies.note": "a warning goes to the log in any case",
    "SqliteRows.damaged": "commands open the database of a stopped peer, and get Corrupt",
}


@cache
def tree_of(file: str) -> ast.Module:
    return ast.parse(sources("peer", "gossip").get(file, ""))


def classes_in(file: str) -> list[ast.ClassDef]:
    return [node for node in tree_of(file).body if isinstance(node, ast.ClassDef)]


def is_function(annotation: ast.expr | None) -> bool:
    return annotation is not None and ast.unparse(annotation).startswith("Callable[")


def constructors(kind: ast.ClassDef) -> list[ast.FunctionDef]:
    return [node for node in kind.body if isinstance(node, ast.FunctionDef) and node.name == "__init__"]


def slots(kind: ast.ClassDef) -> Iterator[str]:
    """The public attributes that hold a function, and that get a placeholder when the object is built."""
    is_frozen = any("frozen=True" in ast.unparse(one) for one in kind.decorator_list)
    is_record = is_frozen or any(ast.unparse(base) == "NamedTuple" for base in kind.bases)
    for field in () if is_record else kind.body:
        if isinstance(field, ast.AnnAssign) and is_function(field.annotation) and field.value:
            yield ast.unparse(field.target)
    for node in (node for constructor in constructors(kind) for node in constructor.body):
        match node:
            case ast.AnnAssign(ast.Attribute(ast.Name("self"), name), annotation) if is_function(annotation):
                pass
            case ast.Assign([ast.Attribute(ast.Name("self"), name)], ast.Lambda()):
                pass
            case _:
                continue
        if not name.startswith("_"):
            yield name


def optional_wires(kind: ast.ClassDef) -> Iterator[str]:
    """The fields and constructor arguments that hold a function, and whose default does nothing."""
    declared = [
        (ast.unparse(one.target), one.annotation, one.value)
        for one in kind.body
        if isinstance(one, ast.AnnAssign)
    ]
    for constructor in constructors(kind):
        given = constructor.args
        pairs = (
            *zip(reversed(given.args), reversed(given.defaults), strict=False),
            *zip(given.kwonlyargs, given.kw_defaults, strict=True),
        )
        declared += [(argument.arg, argument.annotation, default) for argument, default in pairs]
    for name, annotation, default in declared:
        is_empty = isinstance(default, ast.Name) and default.id in ("tuple", "list", "dict", "bool", "int")
        if isinstance(default, ast.Lambda) or (is_empty and is_function(annotation)):
            yield name


def test_no_part_waits_for_a_later_assignment() -> None:
    """Take the function as a required argument. If that closes a cycle, keep a list of listeners."""
    suspect = re.compile(
        r"Callable\[.*\] = |None = None$|self\.\w+ = lambda", re.MULTILINE
    )  # spares most parsing
    files = [file for file, text in sources("peer", "gossip").items() if suspect.search(text)]
    found = {f"{kind.name}.{name}" for file in files for kind in classes_in(file) for name in slots(kind)}
    assert_none(found ^ STATE.keys())


def test_the_parts_of_a_peer_have_no_wire_that_can_be_left_out() -> None:
    """Make the argument required. Simulators and tests pass a stand-in by name."""
    assert_none(set(BUILDERS) - sources("peer", "gossip").keys())  # `tree_of` takes a missing file for empty
    built = [
        kind
        for file in BUILDERS
        for node in tree_of(file).body
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("peer.")
        for kind in classes_in(f"{node.module}".replace(".", "/") + ".py")
        if any(kind.name == imported.name for imported in node.names)
    ]
    built += [kind for file in BUILDERS for kind in classes_in(file)]
    found = {f"{kind.name}.{name}" for kind in built for name in optional_wires(kind)}
    assert_none(found ^ OPTIONAL.keys())


@pytest.mark.parametrize(
    "member",
    [
        "def __init__(self): self.peek: Callable[[], bool] = lambda: False",
        "def __init__(self): self.peek: Callable[[], bool] | None = None",
        "def __init__(self): self.peek = lambda: False",
        "peek: Callable[[], list[str]] = list",
    ],
)
def test_each_form_of_a_slot_is_found(member: str) -> None:
    (kind,) = ast.parse(f"class Part:\n    {member}").body
    assert isinstance(kind, ast.ClassDef)
    assert list(slots(kind)) == ["peek"]
