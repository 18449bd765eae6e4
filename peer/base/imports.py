"""Imports large parts of Atoll faster."""

from __future__ import annotations

import gc
from importlib import import_module
from types import ModuleType


def import_server(name: str) -> ModuleType:
    """Import a module without garbage collections, which would find little and take a tenth of a server's start."""
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.freeze()
        gc.enable()
