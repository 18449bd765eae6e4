"""Reads guards.txt, and runs a test without one of the guards that it lists."""

import ast
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests import ROOT
from tests.support.power.probes import store

TABLE = Path(__file__).with_name("guards.txt")
HANG_S = 120


class Guard(NamedTuple):
    path: str
    test: str
    text: str
    replacement: str

    def __str__(self) -> str:
        return f"{self.path}: {self.text}"

    def matches(self, source: str) -> list[re.Match[str]]:
        """A space matches any white space, so that a text can span lines."""
        return list(re.finditer(r"\s+".join(map(re.escape, self.text.split())), source))

    def removed_from(self, source: str) -> str:
        (match,) = self.matches(source)
        return source[: match.start()] + self.replacement + source[match.end() :]


def guards(table: Path = TABLE) -> Iterator[Guard]:
    path = test = ""
    for line in table.read_text().splitlines():
        if line.startswith("    "):
            text, replacement = line.split(" =>")
            yield Guard(path, test, text.strip(), replacement.strip())
        elif line.startswith("  "):
            test = line.strip()
        elif line and not line.startswith("#"):
            path, test = line, ""


@contextmanager
def without(guard: Guard, cache: Path) -> Iterator[None]:
    """Processes that take their bytecode from `cache` lack the guard meanwhile. The source stays as it is."""
    bytecode = store(guard.path, ast.parse(guard.removed_from((ROOT / guard.path).read_text())), cache)
    try:
        yield
    finally:
        bytecode.unlink()


def run(test: str, cache: Path) -> subprocess.CompletedProcess[str]:
    """Run those cases of a test that belong to CI. One that hangs fails."""
    options = ["-x", "-p", "no:cacheprovider", f"--timeout={HANG_S}", f"--basetemp={cache}/.tmp"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    environment |= {"PYTHONPYCACHEPREFIX": str(cache), "PYTHONDONTWRITEBYTECODE": "", "TEST_FULL": ""}
    command = [sys.executable, "-m", "pytest", *options, test]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
