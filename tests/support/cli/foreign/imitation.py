"""`python -m tests.support.cli.foreign.imitation win32|darwin`: the tour, while Atoll's own imports see that system."""

import builtins
import ctypes
import os
import re
import signal
import sys
from collections.abc import Callable
from types import ModuleType, SimpleNamespace

from tests.support.sources import PACKAGES

OF_LINUX = r"uvloop|pyeclib|os\.(O_DIRECT|O_PATH|O_TMPFILE|fdatasync|posix_f.*|preadv|pwritev|sched_.*)|select\.e?poll"
OF_UNIX = (
    r"fcntl|resource|pwd|grp|termios|signal\.(SIG(HUP|KILL|PIPE|ALRM|USR.)|alarm)|mmap\.MA.*|socket\.AF_UNIX"
    r"|os\.(O_(CLOEXEC|DIRECTORY|NO.*)|fork|register_at_fork|fch.*|pread|pwrite|gete?[ug]id|sysconf|statvfs|uname)"
)


class View:
    """A module without the names that match `lacking`, and with others replaced."""

    def __init__(self, module: ModuleType, lacking: re.Pattern[str], replaced: dict[str, object]) -> None:
        self._module, self._lacking = module, lacking
        vars(self).update(replaced)

    def __getattr__(self, name: str) -> object:
        if self._lacking.fullmatch(f"{self._module.__name__}.{name}"):
            raise AttributeError(name)
        return getattr(self._module, name)


def by_path_only(call: Callable[..., object]) -> Callable[..., object]:
    def checked(path: object, *more: object, **options: object) -> object:
        assert not isinstance(path, int) and "follow_symlinks" not in options
        assert all(value is None for name, value in options.items() if name.endswith("dir_fd"))
        return call(path, *more, **options)

    return checked


def imitate(platform: str) -> None:
    lacking = re.compile(f"{OF_LINUX}|{OF_UNIX}" if platform == "win32" else OF_LINUX)
    replaced: dict[str, dict[str, object]] = {name: {} for name in ("os", "select", "mmap", "socket")}
    replaced["sys"] = {"platform": platform}
    if platform == "win32":
        calls = ("open", "lstat", "mkdir", "rmdir", "unlink", "replace", "utime", "listdir", "link")
        replaced["os"] = {name: by_path_only(getattr(os, name)) for name in calls}
        replaced["signal"] = {"SIGBREAK": signal.SIGQUIT}
        replaced["ctypes"] = {
            "CDLL": lambda name: object() if name == "msvcrt" else ctypes.CDLL(os.fspath(name))
        }
    real = builtins.__import__

    def load(name, globals=None, locals=None, fromlist=(), level=0):
        if (globals or {}).get("__name__", "").partition(".")[0] not in PACKAGES:
            return real(name, globals, locals, fromlist, level)
        if lacking.fullmatch(name):
            raise ModuleNotFoundError(name, name=name)
        if name == "msvcrt":
            return SimpleNamespace(LK_LOCK=1, locking=lambda *_: None)
        module = real(name, globals, locals, fromlist, level)
        return View(module, lacking, replaced[name]) if name in replaced else module

    def without_proc(event: str, arguments: tuple[object, ...]) -> None:
        if event == "open" and str(arguments[0]).startswith("/proc/"):
            raise FileNotFoundError(arguments[0])

    assert sys.modules.keys().isdisjoint(PACKAGES)
    builtins.__import__ = load
    sys.addaudithook(without_proc)


if __name__ == "__main__":
    imitate(sys.argv[1])
    from tests.support.cli.foreign.tour import tour

    tour(sys.argv[1])
