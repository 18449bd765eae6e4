"""Compiles the product with a probe at the start of each block, and after each compound statement."""

import ast
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from importlib.machinery import SourceFileLoader
from importlib.util import cache_from_source
from itertools import zip_longest
from pathlib import Path
from unittest.mock import patch

from tests import ROOT

PACKAGES = ("atoll", "peer", "ring", "gossip", "tui", "tools")
FORKS = (ast.If, ast.For, ast.AsyncFor, ast.While)
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)
_storing = threading.Lock()


@dataclass
class Probe:
    path: str
    line: int
    kind: str
    """`function`, `branch` or `block`."""
    statements: list[int] = field(default_factory=list)
    """The first lines of the statements up to the next probe."""


def sources() -> Iterator[str]:
    for package in PACKAGES:
        yield from sorted(str(path.relative_to(ROOT)) for path in (ROOT / package).rglob("*.py"))


def store(path: str, tree: ast.Module, cache: Path) -> Path:
    """Store `tree` as the bytecode of the source file `path`. Returns the file with the bytecode."""

    class Loader(SourceFileLoader):
        def source_to_code(self, *_, **__):
            return compile(ast.fix_missing_locations(tree), self.path, "exec", dont_inherit=True)

    with _storing, patch.multiple(sys, pycache_prefix=str(cache), dont_write_bytecode=False):
        stored = Path(cache_from_source(ROOT / path))
        stored.unlink(missing_ok=True)
        Loader("changed", str(ROOT / path)).get_code("changed")
    assert stored.exists(), f"cannot write {stored}"
    return stored


def add_probes(path: str, tree: ast.Module, probes: list[Probe]) -> None:
    """Add probes to the functions of `tree`, and append them to `probes`. What runs at import is not measured."""

    def probed(body: list[ast.stmt], owner: ast.AST, kind: str) -> list[ast.stmt]:
        result = [hit(body[0] if body else owner, kind)]
        for statement, following in zip_longest(body, body[1:]):
            probes[-1].statements.append(statement.lineno)
            result.append(statement)
            if descend(statement) and following:
                result.append(hit(following, "block"))
        return result

    def hit(place: ast.AST, kind: str) -> ast.stmt:
        statement = ast.parse(f"__hits__[{len(probes)}] = 1").body[0]
        probes.append(Probe(path, place.lineno, kind))
        return ast.increment_lineno(statement, place.lineno - 1)

    def descend(node: ast.AST) -> bool:
        count = len(probes)
        if isinstance(node, FUNCTIONS):
            start = _preamble(node.body)
            if node.body[start:]:
                node.body[start:] = probed(node.body[start:], node, "function")
        elif isinstance(node, ast.ClassDef):
            definitions(node)
        elif isinstance(node, FORKS) and not isinstance(getattr(node, "test", None), ast.Constant):
            node.body, node.orelse = probed(node.body, node, "branch"), probed(node.orelse, node, "branch")
        else:
            for name in ("body", "orelse", "finalbody"):
                if getattr(node, name, None):
                    setattr(node, name, probed(getattr(node, name), node, "block"))
            for arm in (*getattr(node, "handlers", ()), *getattr(node, "cases", ())):
                arm.body = probed(arm.body, node, "branch")
        return len(probes) > count

    def definitions(node: ast.AST) -> None:
        for child in ast.iter_child_nodes(node):
            if isinstance(child, FUNCTIONS):
                descend(child)
            elif not isinstance(child, ast.expr):
                definitions(child)

    definitions(tree)
    tree.body.insert(
        _preamble(tree.body), ast.parse("from tests.support.power.hits import HITS as __hits__").body[0]
    )


def _preamble(body: list[ast.stmt]) -> int:
    """How many statements at the start are a docstring or `...`."""
    for index, statement in enumerate(body):
        match statement:
            case ast.Expr(ast.Constant()):
                continue
        return index
    return len(body)
