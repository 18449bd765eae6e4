"""Starts `python -m MODULE ...` as a copy of a process that has already imported Atoll, which saves about a second.

    forked.run([sys.executable, "-m", "tools.cli", "status"], env=peer_environment(), capture_output=True, text=True)

`run` and `Popen` take the same arguments as those of `subprocess`. The new process is a child of the caller. Its command,
environment, directory, streams, session, signals and exit code are those of an executed process. Only /proc/PID/environ
differs, and part of its memory is shared.

Python documents no way to give a `subprocess.Popen` another process than the one it executes. So `Popen` overrides an
internal method. If a new Python calls that with other arguments, every command is executed, and `test_forked.py` fails.

Other commands are executed normally, as are those that run under another program (`strace`) or with other settings of
Python. Tests of how a program starts use `subprocess`.

`python -m tests.support.cluster.forked DESCRIPTOR ROOM` is the process that is copied. Each process that starts others
has its own. It has one thread, no event loop, and nothing open but its socket and a pipe.
"""

from __future__ import annotations

import atexit
import ctypes
import gc
import inspect
import json
import os
import random
import runpy
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from importlib import import_module
from typing import Any

from tools.dev.cluster import LAUNCHER
from tools.dev.launch import PR_SET_PDEATHSIG
from tools.dev.layout import peer_environment

PR_SET_CHILD_SUBREAPER = 36
MESSAGE_BYTES = 200_000
IMPORTED = (
    "uvloop", "peer.runtime.run", "tools.cli.machine.peer_command", "tools.cli.cluster.status",
    "tools.cli.cluster.commands", "tools.cli.cluster.repair",
    "tools.cli.machine.recover", "tools.cli.data.buckets", "tools.cli.data.objects", "tools.cli.machine.serve_command",
    "peer.machine.supervisor",
)  # fmt: skip
"""The modules that peers and the most frequent commands of tests need. Commands import others themselves."""
READ_AT_START = ("PYTHON", "LC_", "LANG", "TZ", "LD_", "MALLOC_", "SSL_", "OPENSSL_", "AIOHTTP_")
"""The beginnings of variables that Python and libraries read only at their start."""
INHERITED = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2)
"""Signals that an executed process ignores if its parent does, as under nohup or in the background of a shell."""
ROOM = " " * 2000
"""An argument as a placeholder: copies write their own command lines over it, for `ps`."""

libc = ctypes.CDLL(None, use_errno=True)


PIPES = ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
ARGUMENTS = (
    "self", "args", "executable", "preexec_fn", "close_fds", "pass_fds", "cwd", "env", "startupinfo", "creationflags",
    "shell", *PIPES, "restore_signals", "gid", "gids", "uid", "umask", "start_new_session", "process_group",
)  # fmt: skip
"""The arguments of the method that `Popen` overrides."""
IS_KNOWN = (
    tuple(inspect.signature(subprocess.Popen._execute_child).parameters) == ARGUMENTS
    and hasattr(subprocess.Popen, "_close_pipe_fds")
)  # fmt: skip
USUAL = {
    "executable": None, "preexec_fn": None, "pass_fds": (), "shell": False, "gid": None, "gids": None, "uid": None,
    "umask": -1, "process_group": -1,
}  # fmt: skip
"""Arguments of which copies support only these values."""


class Popen(subprocess.Popen):
    """Like `subprocess.Popen`, but the process is a copy if possible."""

    def _execute_child(self, *values: Any) -> None:
        """Create the process. `subprocess.Popen` calls this once its pipes exist."""
        if not (IS_KNOWN and self._copy(dict(zip(ARGUMENTS[1:], values, strict=True)))):
            super()._execute_child(*values)

    def _copy(self, given: dict[str, Any]) -> bool:
        """Create the process as a copy. Returns False if this command has to be executed."""
        words, mortal = _launched(given["args"])
        environment = dict(os.environ if given["env"] is None else given["env"])
        directory = os.path.abspath(given["cwd"] or "")
        usual = all(given[name] == value for name, value in USUAL.items())
        copies = usual and words[:2] == [sys.executable, "-m"] and os.path.isdir(directory)
        if not (copies and ORIGINAL.suits(environment)):
            return False
        ends = [given[name] for name in ("p2cread", "c2pwrite", "errwrite")]
        wanted = {
            "module": words[2], "arguments": words[3:], "directory": directory, "session": given["start_new_session"],
            "environment": environment, "parent": os.getpid(), "mortal": mortal,
            "ignored": [number for number in INHERITED if signal.getsignal(number) == signal.SIG_IGN],
        }  # fmt: skip
        self.pid = ORIGINAL.copy(wanted, [number if end == -1 else end for number, end in enumerate(ends)])
        self._child_created = True
        self._close_pipe_fds(*(given[name] for name in PIPES))
        return True


def run(
    command: Sequence[Any],
    *,
    capture_output: bool = False,
    timeout: float | None = None,
    check: bool = False,
    **more: Any,
) -> subprocess.CompletedProcess[Any]:
    """`subprocess.run` without the argument `input`."""
    if capture_output:
        more |= {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with Popen(command, **more) as process:
        try:
            out, err = process.communicate(timeout=timeout)
        except BaseException:
            process.kill()
            raise
    done = subprocess.CompletedProcess(command, process.returncode, out, err)
    if check:
        done.check_returncode()
    return done


def _launched(command: Sequence[Any]) -> tuple[list[str], bool]:
    """Return the command without the launcher that ends it with this process, and whether there was one."""
    words = [os.fspath(word) for word in command]
    launcher = [sys.executable, "-I", "-S", str(LAUNCHER), str(os.getpid())]
    return (words[5:], True) if words[:5] == launcher else (words, False)


class Original:
    """The process that is copied, as the caller's side sees it. It is started when it is first needed."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._door: socket.socket | None = None
        self._pid = 0
        self._settings: dict[str, str] = {}

    def suits(self, environment: Mapping[str, str]) -> bool:
        """Whether Python and its libraries would start in the same way with this environment."""
        with self._lock:
            self._start()
            return _read_at_start(environment) == self._settings

    def copy(self, wanted: dict[str, Any], streams: list[int]) -> int:
        """Create a copy that is a child of this process; return its pid."""
        with self._lock:
            door = self._start()
            # The copy's parent ends at once. The kernel then gives the copy to this process, which is a subreaper now.
            libc.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            try:
                socket.send_fds(door, [json.dumps(wanted).encode()], streams)
                told = door.recv(100)
            finally:
                libc.prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
        if not told:
            raise RuntimeError("the process that others are copied from has ended; its last words are above")
        return int(told)

    def _start(self) -> socket.socket:
        if self._door is None or self._pid != os.getpid():
            self._pid = os.getpid()  # a forked process needs its own
            environment = peer_environment()
            self._settings = _read_at_start(environment)
            self._door, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            with theirs:
                self._process = subprocess.Popen(
                    [sys.executable, "-m", "tests.support.cluster.forked", str(theirs.fileno()), ROOM],
                    env=environment, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()],
                )  # fmt: skip
            atexit.register(self._end, self._pid)
        return self._door

    def _end(self, pid: int) -> None:
        if self._door is not None and pid == os.getpid():
            self._door.shutdown(socket.SHUT_RDWR)
            self._door.close()
            self._process.wait()


ORIGINAL = Original()


def _read_at_start(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if name.startswith(READ_AT_START)}


# --- the process that is copied


def main() -> None:
    """Create copies until the socket closes. Each copy runs its module and ends with it."""
    door = socket.socket(fileno=int(sys.argv[1]))
    for name in IMPORTED:
        import_module(name)
    generators = _generators()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is meant for the tests, which then end this process
    gc.collect()
    gc.freeze()  # garbage collection would write to the memory that the copies share
    wanted = _serve(door)
    if wanted is None:
        return
    for number in INHERITED:
        usual = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
        signal.signal(number, signal.SIG_IGN if number in wanted["ignored"] else usual)
    for generator in generators:
        generator.seed()
    _show([sys.executable, "-m", wanted["module"], *wanted["arguments"]])
    sys.argv[1:] = wanted["arguments"]
    runpy.run_module(wanted["module"], run_name="__main__", alter_sys=True)


def _serve(door: socket.socket) -> dict[str, Any] | None:
    """Return in each copy the command that it has to run, and None in this process when the socket is closed."""
    orphaned, tell = os.pipe()
    while True:
        message, streams, _, _ = socket.recv_fds(door, MESSAGE_BYTES, 3)
        if not message:
            return None
        between = os.fork()
        if between:
            os.waitpid(between, 0)
            os.write(tell, b".")
            for stream in streams:
                os.close(stream)
            continue
        if os.fork():
            os._exit(0)
        os.read(orphaned, 1)
        wanted: dict[str, Any] = json.loads(message)
        if wanted["mortal"]:
            libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        if os.getppid() != wanted["parent"]:
            os._exit(1)  # the parent has ended in the meantime
        if wanted["session"]:
            os.setsid()
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
        for descriptor in (*streams, orphaned, tell):
            os.close(descriptor)
        os.chdir(wanted["directory"])
        os.environ.clear()
        os.environ.update(wanted["environment"])
        door.send(b"%d" % os.getpid())
        door.close()
        return wanted


def _show(command: list[str]) -> None:
    """Write this command line to the memory from which the kernel reads it."""
    with open("/proc/self/stat", "rb") as file:
        fields = file.read().rpartition(b")")[2].split()
    first, end = int(fields[45]), int(fields[46])  # arg_start and arg_end in proc(5)
    words = os.fsencode("\0".join(command))[: end - first - 1]
    ctypes.memmove(first, words.ljust(end - first, b"\0"), end - first)


def _generators() -> list[random.Random]:
    """The random generators of all modules, which copies must seed anew to get different numbers. Python seeds its own
    one."""
    found = [value for module in list(sys.modules.values()) for value in vars(module).values()]
    return [value for value in found if isinstance(value, random.Random)]


if __name__ == "__main__":
    main()
