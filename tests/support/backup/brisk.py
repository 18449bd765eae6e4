"""Real peers whose backups wait less: `python -m tests.support.backup.brisk ...` is `atoll ...` with the periods of
BRISK."""

import runpy
from dataclasses import replace
from functools import partial

from peer.runtime import assembly
from peer.services.backup.options import DEFAULT

BRISK = replace(DEFAULT, round_s=0.4, absent_s=2.0)

if __name__ == "__main__":
    assembly.LayerOptions = partial(assembly.LayerOptions, backups=BRISK)
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
