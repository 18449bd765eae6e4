"""A cluster of real peers on this machine. Start reading with `run`.

command            `atoll dev` and its commands
run, view          from the first check until the last peer has ended; what is shown meanwhile
cluster, launch    the processes; a child that dies with its parent
founding           creates the first ring, with all peers in it
supervisor         the process behind `atoll.testing`
layout             directories, ports, command lines and pid files
settings, profile  the user's variables that peers get; the profile `dev`
firstlink          signs the first operator in
server, rot        breaks peers on purpose; damages a disk
demo, picture      `atoll demo`; the picture of `atoll top` in the manual
"""

from importlib import import_module
from importlib.util import find_spec


def __getattr__(name: str) -> object:
    """The names of `command`, which was released as the module `tools.dev`."""
    if name.startswith("__") or find_spec(f"{__name__}.{name}"):
        raise AttributeError(name)
    return getattr(import_module(f"{__name__}.command"), name)
