"""The names that the source takes from those modules of the standard library whose contents depend on the build."""

import ast
import re
from functools import cache

from tests.support.sources import sources

MODULES = {
    "errno",
    "fcntl",
    "hashlib",
    "mmap",
    "os",
    "resource",
    "select",
    "signal",
    "socket",
    "sqlite3",
    "ssl",
    "termios",
    "time",
}
IMPORTS_ONE = re.compile(rf"^ *(import|from) ({'|'.join(MODULES)})\b", re.MULTILINE)


@cache
def used() -> dict[tuple[str, str], list[str]]:
    """For each (module, name), the files that use it. `peer/base/system.py` is left out."""
    found: dict[tuple[str, str], list[str]] = {}
    for file, text in sources().items():
        if file == "peer/base/system.py" or not IMPORTS_ONE.search(text):
            continue
        nodes = list(ast.walk(ast.parse(text)))
        imported = {
            alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names
        } & MODULES
        names = set()
        for node in nodes:
            if (
                isinstance(node, ast.Attribute)
                and isinstance(node.value, ast.Name)
                and node.value.id in imported
            ):
                names.add((node.value.id, node.attr))
            elif isinstance(node, ast.ImportFrom) and node.module in MODULES:
                names |= {(node.module, alias.name) for alias in node.names}
        for name in names:
            found.setdefault(name, []).append(file)
    return found
