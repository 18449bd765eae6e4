"""Starts `python -m MODULE ...` as a copy of a process that has already imported Atoll, which saves about a second.

    forked.run([sys.executable, "-m", "tools.cli", "status"], env=peer_environment(), capture_output=True, text=True)

`run` and `Popen` take the same arguments as those of `subprocess`. The new process is a child of the caller. Its command,
environment, directory, streams, session, signals and exit code are those of an executed process. Only /proc/PID/environ
differs, and part of its memory is shared.

Python documents no way to give a `subprocess.Popen` another process than the one it executes. So `Popen` overrides an
internal method. If a new Python calls that with other arguments, every command is executed, and `test_forked.py` fails.

Other commands are executed normally, as are those that run under a program other than `env`. Tests of how a program starts
use `subprocess`.

`python forked.py DESCRIPTOR ROOM` is the process that is copied. It has one thread, no event loop, and nothing open but its
socket and a pipe. Peers with other settings of Python (an earlier version, a sitecustomize, a preloaded library) get
their own.
"""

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
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any

if __name__ != "__main__":  # which may find an earlier version of Atoll
    from tools.dev.cluster import LAUNCHER
    from tools.dev.layout import peer_environment

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
MESSAGE_BYTES = 200_000
MAX_ORIGINALS = 4
IMPORTED = (
    "uvloop", "cryptography.hazmat.backends.openssl", "peer.runtime.run",
    "peer.runtime.machine.supervisor", "peer.network.tls.authority",
    "awscrt.checksums", "zxcvbn.frequency_lists", "peer.services.backup.target.s3_store",
    "peer.services.backup.target.folder_store",
)  # fmt: skip
COMMANDS = ("peer", "serve", "status", "ring", "repair", "recover", "ls", "cat", "backup")
"""With IMPORTED, what peers and the most frequent commands of tests need. Commands import the rest themselves."""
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
        if words[0] == "/usr/bin/env":
            del words[0]
            while words[0] == "-u":
                environment.pop(words[1], None)
                del words[:2]
            while "=" in words[0]:
                environment.update([words.pop(0).split("=", 1)])
        directory = os.path.abspath(given["cwd"] or "")
        usual = all(given[name] == value for name, value in USUAL.items())
        copies = usual and words[:2] == [sys.executable, "-m"] and os.path.isdir(directory)
        # An original pays only if it is copied again, as for peers, which all have the launcher.
        is_repeated = mortal or _read_at_start(environment) == _read_at_start(peer_environment())
        if not (copies and is_repeated):
            return False
        ends = [given[name] for name in ("p2cread", "c2pwrite", "errwrite")]
        wanted = {
            "module": words[2], "arguments": words[3:], "directory": directory, "session": given["start_new_session"],
            "environment": environment, "parent": os.getpid(), "mortal": mortal,
            "ignored": [number for number in INHERITED if signal.getsignal(number) == signal.SIG_IGN],
        }  # fmt: skip
        self.pid = ORIGINALS.copy(wanted, [number if end == -1 else end for number, end in enumerate(ends)])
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


class Originals:
    """The processes that are copied, as the caller's side sees them. Each is started when it is first needed."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: dict[frozenset, tuple[socket.socket, subprocess.Popen]] = {}
        """By their settings; the least recently used comes first."""
        os.register_at_fork(after_in_child=self._running.clear)  # a forked process needs its own
        atexit.register(self._keep, 0)

    def copy(self, wanted: dict[str, Any], streams: list[int]) -> int:
        """Create a copy that is a child of this process; return its pid."""
        with self._lock:
            settings = _read_at_start(wanted["environment"]) | _files_at_start(wanted["environment"])
            original = self._running.pop(settings, None) or self._start(wanted["environment"])
            door, _ = self._running[settings] = original
            self._keep(MAX_ORIGINALS)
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

    @staticmethod
    def _start(environment: Mapping[str, str]) -> tuple[socket.socket, subprocess.Popen]:
        door, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            command = [sys.executable, "-P", __file__, str(theirs.fileno()), ROOM]
            return door, subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, pass_fds=[theirs.fileno()]
            )

    def _keep(self, count: int) -> None:
        while len(self._running) > count:
            door, process = self._running.pop(next(iter(self._running)))
            door.close()
            process.kill()
            process.wait()


ORIGINALS = Originals()


def _read_at_start(environment: Mapping[str, str]) -> frozenset[tuple[str, str]]:
    return frozenset(item for item in environment.items() if item[0].startswith(READ_AT_START))


def _files_at_start(environment: Mapping[str, str]) -> set[tuple[Path, int]]:
    """When a preloaded library, a sitecustomize and the files beside it were written. Tests change them between starts,
    and pytest gives the path of one test's folder to the next."""
    files = [Path(name) for name in environment.get("LD_PRELOAD", "").split()]
    for folder in map(Path, environment.get("PYTHONPATH", "").split(os.pathsep)):
        if (folder / "sitecustomize.py").exists():
            files += folder.iterdir()
    return {(file, file.stat().st_mtime_ns) for file in files if file.is_file()}


# --- the process that is copied


def main() -> None:
    """Create copies until the socket closes. Each copy runs its module and ends with it."""
    door = socket.socket(fileno=int(sys.argv[1]))
    gc.disable()
    for name in COMMANDS:
        import_module("tools.cli.root").cli.get_command(None, name)
    for name in IMPORTED:
        with suppress(ModuleNotFoundError):  # in an earlier version
            import_module(name)
    generators = _generators()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is meant for the tests, which then end this process
    gc.freeze()  # garbage collection would write to the memory that the copies share
    gc.enable()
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
