"""Goal: a program that copies the manual's Python examples passes mypy."""

import subprocess
import sys
import textwrap
from importlib.metadata import version
from pathlib import Path

import atoll
from tests import ROOT
from tests.support.documents import FENCE

SETTINGS = """
[mypy]
check_untyped_defs = True
follow_imports = silent
[mypy-boto3.*,botocore.*]
ignore_missing_imports = True
"""
PROGRAM = """
from typing import assert_type
from atoll import AsyncClient, Client, ObjectInfo, Prefix, __version__

async def main(client: Client, other: AsyncClient, delimiter: str | None) -> None:
    assert_type(__version__, str)
    assert_type(next(client.list("demo")), ObjectInfo)
    assert_type(next(client.list("demo", delimiter=delimiter)), ObjectInfo | Prefix)
    assert_type(await anext(other.list("demo")), ObjectInfo)
    assert_type(await anext(other.list("demo", delimiter="/")), ObjectInfo | Prefix)
"""


def examples(page: str) -> str:
    """All Python blocks of a page as one module, with the page's line numbers. A block may continue an earlier one."""
    module = ""
    for block in FENCE.finditer(page):
        if block[1] in ("python", "python3", "py"):
            module += "\n" * (page.count("\n", 0, block.start(2)) - module.count("\n"))
            module += textwrap.dedent(block[2])
    return module


def test_the_examples_of_all_pages_pass_mypy(tmp_path: Path) -> None:
    for page in (ROOT / "README.md", *(ROOT / "docs").rglob("*.md")):
        if module := examples(page.read_text()):
            name = "_".join(page.relative_to(ROOT).with_suffix(".py").parts)
            (tmp_path / name).write_text(module)
    assert list(tmp_path.iterdir()), "no example was found"
    (tmp_path / "program.py").write_text(PROGRAM)
    (settings := tmp_path / "mypy.ini").write_text(SETTINGS)
    # With other settings than those of `make types`, a shared cache would be rebuilt by each of them.
    options = [f"--config-file={settings}", "--cache-dir=.mypy_cache/examples"]
    command = [sys.executable, "-m", "mypy", *options, str(tmp_path)]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=300)
    assert result.returncode == 0, result.stdout + result.stderr


def test_the_package_has_its_version() -> None:
    assert atoll.__version__ == version("atoll")
    assert "__version__" in dir(atoll)
