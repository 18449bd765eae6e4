"""Keeps the released name of a module that has moved: `import` gives the same module, and `python -m` runs it."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType

MOVED: dict[str, str] = {}
"""Released name -> present name."""


def keep(package: str, subpackage: str, names: str, prefix: str = "") -> None:
    """Let `package.PREFIXname` stand for `package.subpackage.name`, for each of the words in `names`."""
    MOVED.update({f"{package}.{prefix}{name}": f"{package}.{subpackage}.{name}" for name in names.split()})


class _Importer:
    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in MOVED else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(MOVED[module.__name__])

    def get_code(self, name: str) -> CodeType:
        run = f"import runpy; runpy.run_module({MOVED[name]!r}, run_name='__main__', alter_sys=True)"
        return compile(run, name, "exec")


sys.meta_path.append(_Importer())
