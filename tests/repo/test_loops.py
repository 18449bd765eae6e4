"""No loop of a peer runs without supervision (LOOP-1)."""

import ast
import re
from collections.abc import Iterator
from functools import cache

from tests import ROOT

SPAWNS = {"create_task", "ensure_future", "spawn", "_spawn"}
NAMESAKES = {"peer/replication/env.py run", "peer/runtime/peer.py join"}
"""These are no loops, but have the name of one."""
BOUNDED = {"peer/replication/spinup.py _follow", "peer/gateway/http/inflow.py _hold_entrance"}
"""These end at a deadline, and requests wait for their end. So they must not begin anew."""


@cache
def functions(mentioning: str) -> list[tuple[str, ast.FunctionDef | ast.AsyncFunctionDef]]:
    """The functions and methods of `peer/` whose text matches this pattern, each with its file. The client is left out,
    because its tasks end with their requests."""
    found = []
    for path in sorted((ROOT / "peer").rglob("*.py")):
        if "client" not in path.relative_to(ROOT).parts and re.search(mentioning, text := path.read_text()):
            lines = text.splitlines()
            for top in ast.parse(text).body:
                for one in top.body if isinstance(top, ast.ClassDef) else [top]:
                    if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef) and re.search(
                        mentioning, "".join(lines[one.lineno - 1 : one.end_lineno])
                    ):
                        found.append((str(path.relative_to(ROOT)), one))
    return found


def name_of(call: ast.Call) -> str:
    return getattr(call.func, "attr", None) or getattr(call.func, "id", "")


def calls(node: ast.AST, names: set[str]) -> Iterator[ast.Call]:
    return (one for one in ast.walk(node) if isinstance(one, ast.Call) and name_of(one) in names)


def is_loop(function: ast.AsyncFunctionDef) -> bool:
    """Whether it never returns, or sleeps in a loop that has no fixed number of turns, and does not catch everything."""
    handlers = (one.type for one in ast.walk(function) if isinstance(one, ast.ExceptHandler))
    if any(isinstance(kind, ast.Name) and kind.id == "Exception" for kind in handlers):
        return False
    if function.returns is not None and ast.unparse(function.returns) == "NoReturn":
        return True
    return any(calls(function, {"every"})) or any(
        ast.unparse(sleep.args[0]) != "0"
        for node in ast.walk(function)
        if isinstance(node, ast.While)
        or (isinstance(node, ast.For) and any(calls(node.iter, {"count", "pauses"})))
        for sleep in calls(node, {"sleep"})
    )


def test_no_loop_is_started_as_a_bare_task() -> None:
    """Goes by names: a private one means the function in the same file, a public one any function of that name."""
    waiting = functions(r"sleep\(|every\(|NoReturn")
    known = {
        (path, one.name) for path, one in waiting if isinstance(one, ast.AsyncFunctionDef) and is_loop(one)
    }
    bare = set()
    for path, function in functions("|".join(SPAWNS)):
        names = {name for where, name in known if where == path or name[0] != "_"}
        for line in ast.walk(function):
            if isinstance(line, ast.Expr | ast.Assign | ast.AnnAssign | ast.Return) and any(
                calls(line, SPAWNS)
            ):
                bare |= {f"{path} {name_of(one)}" for one in calls(line, names)}
    assert not bare - NAMESAKES - BOUNDED, "start it with `Env.spawn_loop`"
