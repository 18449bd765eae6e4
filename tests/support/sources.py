"""The project's Python files, each read once."""

from collections.abc import Iterable
from functools import cache

from tests import ROOT

PACKAGES = ("atoll", "peer", "ring", "gossip", "tui", "tools")


def sources(*folders: str) -> dict[str, str]:
    """Path from the root -> text, for these top folders; by default for the product's packages."""
    return {file: text for folder in folders or PACKAGES for file, text in _read(folder).items()}


@cache
def _read(folder: str) -> dict[str, str]:
    return {str(path.relative_to(ROOT)): path.read_text() for path in sorted((ROOT / folder).rglob("*.py"))}


def assert_none(offenders: Iterable[str]) -> None:
    """Fail with all offenders of a rule; pytest would shorten a list of them."""
    lines = sorted(offenders)
    assert not lines, "\n".join(lines)
