"""The command line `atoll`.

`main` is the console script. root.py lists every command and imports only the one that is called, so `atoll version`
answers in under 150 ms. Commands reach a cluster through `peer.client`. A few also use `peer.runtime` and `peer.recovery`,
for peers and disks on this machine.

The commands are in `data`, `backup`, `admin`, `apply`, `cluster` and `machine`; what they share is in `tools.clikit`.
"""

from __future__ import annotations

from tools.cli.root import main

__all__ = ["main"]
