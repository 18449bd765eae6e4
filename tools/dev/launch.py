"""Runs a command that dies with its parent: `python -I -S launch.py PARENT_PID COMMAND ...`.

The kernel sends the parent-death signal (prctl PR_SET_PDEATHSIG) even if the parent is killed with SIGKILL, and the command
need not cooperate. The signal is set in this separate process, which then becomes the command (the setting survives exec),
because setting it between fork and exec of a process with threads may deadlock. The signal is SIGKILL: a peer loses nothing
that it has acknowledged (P2), and no parent would be left to enforce the deadline of a gentler signal.
"""

import ctypes
import os
import signal
import sys

PR_SET_PDEATHSIG = 1


def main() -> None:
    """Have the kernel kill this process when its parent dies, then exec the command. Exits with an error if that cannot
    be set, or if the parent is dead already."""
    parent, command = int(sys.argv[1]), sys.argv[2:]
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) != 0:
        sys.exit(f"prctl: {os.strerror(ctypes.get_errno())}")
    if os.getppid() != parent:
        sys.exit("the parent died before its child had started")
    os.execv(command[0], command)


if __name__ == "__main__":
    main()
