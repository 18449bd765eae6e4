"""Imports large parts of Atoll faster."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from types import ModuleType


@contextmanager
def collector_paused() -> Iterator[None]:
    """For the imports of a command: they leave little garbage, and searching for it would take a tenth of their time.
    Later collections skip the imported objects, too."""
    was_enabled, modules = gc.isenabled(), len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if len(sys.modules) > modules:  # or a process that runs many commands would keep all its garbage
            gc.freeze()
        if was_enabled:
            gc.enable()


def import_server(name: str) -> ModuleType:
    """Import a module without full garbage collections, which would take a tenth of a server's start.

    Young objects are still collected: each dataclass with slots leaves a discarded class behind, 1 MiB in all."""
    thresholds = gc.get_threshold()
    gc.set_threshold(thresholds[0], thresholds[1], 1_000_000)
    try:
        return import_module(name)
    finally:
        gc.freeze()
        gc.set_threshold(*thresholds)
