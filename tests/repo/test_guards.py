"""Each guard of code that frees, overwrites or moves stored bytes has a test in CI that fails without it."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.power.guards import Guard, guards, run, without
from tests.support.sources import assert_none

NOT_IN_CI = re.compile(r"(?<!marks=)pytest\.mark\.(slow|outside|soak|figures|skip)|(?i:needs?.root)")
"""A mark on a single case does not count: the slow test runs only the other cases."""


@cache
def marks_in(path: str) -> dict[str, str]:
    """For each function of a test file, its decorators and the marks of the whole file."""
    body = ast.parse((ROOT / path).read_text()).body if (ROOT / path).exists() else []
    assigned = [node for node in body if isinstance(node, ast.Assign)]
    shared = [node.value for node in assigned if ast.unparse(node.targets[0]) == "pytestmark"]
    functions = [node for node in body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    return {node.name: " ".join(map(ast.unparse, [*node.decorator_list, *shared])) for node in functions}


def faults_of(guard: Guard) -> Iterator[str]:
    path, _, name = guard.test.partition("::")
    if (count := len(guard.matches((ROOT / guard.path).read_text()))) != 1:
        yield f"{guard}: the text occurs {count} times; update tests/support/power/guards.txt"
    if name not in marks_in(path):
        yield f"{guard}: {guard.test} does not exist"
    elif NOT_IN_CI.search(marks_in(path)[name]):
        yield f"{guard}: CI may not run {guard.test}"


def test_the_guards_exist_and_their_tests_belong_to_ci() -> None:
    assert_none(fault for guard in guards() for fault in faults_of(guard))


@pytest.fixture(scope="module")
def bytecode(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("bytecode")


run_with_guards = cache(run)


@pytest.mark.slow
@pytest.mark.parametrize("guard", list(guards()), ids=str)
def test_its_test_fails_without_a_guard(guard: Guard, bytecode: Path) -> None:
    before = run_with_guards(guard.test, bytecode)
    assert before.returncode == pytest.ExitCode.OK, before.stdout
    with without(guard, bytecode):
        after = run(guard.test, bytecode)
    assert f"\nFAILED {guard.test}" in after.stdout, after.stdout
