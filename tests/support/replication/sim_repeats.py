"""Runs a seed in separate processes, to find results that depend on hashes, addresses or the order of sets."""

import os
import subprocess
import sys

from tests import ROOT
from tests.support.effort import few


def digests_elsewhere(module: str, function: str, seed: int) -> set[str]:
    """The digests of `module.function(seed)` from other processes, each with its own hash seed."""
    code = f"from {module} import {function}; print({function}({seed}).digest)"
    return {
        subprocess.run(
            [sys.executable, "-c", code],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            cwd=ROOT,
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        ).stdout.strip()
        for hash_seed in ("1", "2")[: few(1, 2)]
    }
