"""`python -m tests.support.model.peer SECONDS ...` is `atoll ...` with the wall clock shifted, a quick backup, and moves
and a target that can be held."""

import math
import os
import runpy
import sys
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from peer.gateway.s3.auth import signature
from peer.identity.access import shared_folders
from peer.runtime import assembly
from peer.services.backup.options import DEFAULT
from peer.services.rewind.past import Past
from tests.support.cluster import held_moves
from tests.support.model import slow_target

if __name__ == "__main__":
    # In Python, because a process with a preloaded library (`wrong_clock`) takes a second longer to start.
    shift_ns, real_ns = int(sys.argv.pop(1)) * 10**9, time.time_ns
    time.time_ns = lambda: real_ns() + shift_ns
    time.time = lambda: time.time_ns() / 1e9
    assembly.LayerOptions = partial(
        assembly.LayerOptions, backups=replace(DEFAULT, round_s=0.1, absent_s=2.0, max_retry_s=2.0)
    )
    signature.MAX_SKEW_S += abs(shift_ns) // 10**9  # `atoll import` signs by the real clock
    Past.timelines.__defaults__ = (4,)  # versions in a page of a rewind
    shared_folders.EMPTY_S = shared_folders.QUIET_S = math.inf  # `test_links_law` has these, on virtual time
    held_moves.install()
    slow_target.install(Path(os.environ[held_moves.VARIABLE], "backup"))
    runpy.run_module("tools.cli", run_name="__main__", alter_sys=True)
