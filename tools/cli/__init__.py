"""The command line `atoll`.

`main` is the console script. root.py lists every command and imports only the one that is called, so `atoll version`
answers in under 150 ms. Commands reach a cluster through `atoll.client`. A few also use `peer.runtime` and
`peer.runtime.recovery`, for peers and disks on this machine.

The commands are in the packages `data`, `backup`, `admin`, `cluster` and `machine`, and in
env_command.py (`atoll env`), profile_commands.py (`atoll profile`) and misc.py (`atoll version`, `atoll completion`).
completing.py implements shell completion. Some commands, such as `atoll dev`, are in other packages of `tools`. What
commands share is in `tools.clikit`.
"""

from tools.cli.root import main

__all__ = ["main"]
