"""The command line `atoll`.

`main` is the console script. root.py lists every command and imports only the one that is called, so `atoll version`
answers in under 150 ms. Commands reach a cluster through `peer.client`. A few also use `peer.runtime` and `peer.recovery`,
for peers and disks on this machine.

For commands in other packages: `common_options.current()` returns the options that all commands share, `session.connect()`
a client made from them. `output` prints records as `-o` asks for. `profiles.write_profile` stores a cluster's endpoints and
keys. With `rules` a command states which of its options need or exclude others.
"""

from __future__ import annotations

from tools.cli.root import main

__all__ = ["main"]
