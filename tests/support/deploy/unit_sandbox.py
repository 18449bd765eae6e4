"""Runs a command with the restrictions of a systemd unit, but without systemd: with its user, mounts, capabilities, limits
and allowed system calls.

    python unit_sandbox.py UNIT DIRECTORY COMMAND...

DIRECTORY stands in for the root of the places that the unit may write to: DIRECTORY/mnt is mounted at /mnt.

The script needs root, libseccomp, and `systemd-analyze`, which lists the
groups of system calls. It applies each restriction of the unit by the means of the kernel that systemd.exec(5) names. An
unknown line of the unit is an error, so that no new restriction stays untested. What systemd does with cgroups (DeviceAllow
of PrivateDevices) is left out.
"""

import ctypes
import errno
import os
import resource
import signal
import socket
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

USER = 65534
NEW_NAMESPACES = {"mount": 0x00020000, "uts": 0x04000000, "ipc": 0x08000000}
OTHER_NAMESPACES = (0x02000000, 0x10000000, 0x20000000, 0x40000000)  # cgroup, user, pid, net
RDONLY, NOSUID, NODEV, NOEXEC, REMOUNT, BIND, REC, PRIVATE = 1, 2, 4, 8, 32, 4096, 16384, 1 << 18
ALLOW, ERRNO = 0x7FFF0000, 0x00050000
NOT_EQUAL, MASKED_EQUAL = 1, 7
PR_SET_PDEATHSIG, PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS = 1, 24, 38
NO_MEANS = {"RemoveIPC", "KeyringMode", "SystemCallArchitectures", "SystemCallErrorNumber", "NotifyAccess"}
"""Lines that are not applied. They concern the time after the end, keyrings or programs of other architectures, or add to
another line."""
OUTSIDE = {
    "Type", "User", "Group", "EnvironmentFile", "ExecStart", "TimeoutStartSec", "TimeoutStopSec", "WatchdogSec", "Restart",
    "RestartSec", "RestartPreventExitStatus", "Environment", "ExecReload", "KillMode", "OOMPolicy", "StateDirectoryMode",
    "LogsDirectoryMode",
}  # fmt: skip
"""Lines that say how the service is started and ended, not what it may do."""

libc = ctypes.CDLL(None, use_errno=True)


class Argument(ctypes.Structure):
    """struct scmp_arg_cmp: a condition on an argument of a system call."""

    _fields_ = (
        ("number", ctypes.c_uint), ("how", ctypes.c_int), ("one", ctypes.c_uint64), ("other", ctypes.c_uint64),
    )  # fmt: skip


def check(result: int, what: str) -> None:
    """Raise OSError with `what` if a function of libc did not return 0."""
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), what)


def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    words = (os.fsencode(word) for word in (source, target, kind))
    check(libc.mount(*words, ctypes.c_ulong(flags), options.encode() or None), target)


def settings(unit: Path) -> dict[str, list[str]]:
    """The values of each setting in the unit's section [Service]."""
    found: dict[str, list[str]] = {}
    for line in unit.read_text().partition("[Service]")[2].partition("\n[")[0].splitlines():
        name, equals, value = line.partition("=")
        if equals and not line.startswith("#"):
            found.setdefault(name, []).append(value)
    return found


# --- mounts


def empty(target: str, kept: Iterable[Path] = (), mode: str = "0755") -> None:
    """Mount an empty directory at `target`. The paths `kept` below it, from which the test itself runs, stay visible."""
    inner = [(path, os.open(path, os.O_PATH)) for path in kept if path.is_relative_to(target)]
    mount("tmpfs", target, "tmpfs", NOSUID | NODEV, f"mode={mode}")
    for path, handle in inner:
        path.mkdir(parents=True, exist_ok=True)
        mount(f"/proc/self/fd/{handle}", str(path), flags=BIND | REC)
        os.close(handle)


def devices() -> None:
    """Replace /dev by one that has no hardware (PrivateDevices)."""
    names = ("null", "zero", "full", "random", "urandom", "tty")
    handles = {name: os.open(f"/dev/{name}", os.O_PATH) for name in names}
    mount("tmpfs", "/dev", "tmpfs", NOSUID, "mode=0755")
    for name, handle in handles.items():
        Path("/dev", name).touch()
        mount(f"/proc/self/fd/{handle}", f"/dev/{name}", flags=BIND)
        os.close(handle)
    Path("/dev/shm").mkdir()
    mount("tmpfs", "/dev/shm", "tmpfs", NOSUID | NODEV, "mode=1777")
    mount("", "/dev", flags=REMOUNT | BIND | RDONLY | NOSUID)


def read_only(writable: Iterable[str]) -> None:
    """Make all mounts read-only, except `writable` and those below them."""
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        place = line.split()[4].encode().decode("unicode_escape")
        if not any(Path(place).is_relative_to(other) for other in writable):
            try:
                mount("", place, flags=REMOUNT | BIND | RDONLY | NOSUID)
            except OSError as error:
                if error.errno not in (errno.EINVAL, errno.ENOENT):  # another mount hides it
                    raise


def mounts(told: dict[str, list[str]], directory: Path) -> None:
    """Set up the file system as the unit describes it, with its data below `directory`. Removes the lines that were applied
    from `told`."""
    mount("", "/", flags=REC | PRIVATE)
    kept = {Path(sys.base_prefix), Path(sys.prefix), Path(__file__).resolve().parents[3]}
    os.environ["STATE_DIRECTORY"] = state = f"/var/lib/{told.pop('StateDirectory')[0]}"
    named = [*told.pop("ReadWritePaths")[0].split(), state, f"-/var/log/{told.pop('LogsDirectory')[0]}"]
    writable = [one.lstrip("-") for one in named if one[0] != "-" or (directory / one[2:]).exists()]
    for place in map(Path, writable):
        data = os.open(directory / place.relative_to("/"), os.O_PATH)
        if not place.exists():
            empty(str(place.parent), kept)
            place.mkdir()
        mount(f"/proc/self/fd/{data}", str(place), flags=BIND | REC)
        os.close(data)
    for name, mode, places in (
        ("ProtectHome", "0755", ("/home", "/root", "/run/user")),
        ("PrivateTmp", "1777", ("/tmp", "/var/tmp")),
    ):
        if told.pop(name, None):
            for hidden in places:
                if Path(hidden).is_dir():
                    empty(hidden, kept, mode)
    if told.pop("PrivateDevices", None):
        devices()
    options = {
        "hidepid": told.pop("ProtectProc", ["default"])[0],
        "subset": told.pop("ProcSubset", ["all"])[0],
    }
    said = [f"{name}={value}" for name, value in options.items() if value not in ("default", "all")]
    assert told.pop("ProtectSystem") == ["strict"]
    read_only(["/proc", "/sys", "/dev", "/tmp", "/var/tmp", *writable])
    mount("proc", "/proc", "proc", NOSUID | NODEV | NOEXEC, ",".join(said))
    for name, kernel in (("ProtectKernelTunables", "/proc/sys"), ("ProtectControlGroups", "/sys/fs/cgroup")):
        if told.pop(name, None) and Path(kernel).exists():
            mount(kernel, kernel, flags=BIND | REC)
            mount("", kernel, flags=REMOUNT | BIND | RDONLY)


# --- system calls


class Filter:
    """A filter for system calls (seccomp). `otherwise` is the action for calls without a rule. If several filters are
    loaded, a call needs the permission of each."""

    def __init__(self, otherwise: int) -> None:
        self._lib = ctypes.CDLL("libseccomp.so.2", use_errno=True)
        self._lib.seccomp_init.restype = ctypes.c_void_p
        self._context = ctypes.c_void_p(self._lib.seccomp_init(ctypes.c_uint32(otherwise)))

    def rule(self, action: int, call: str, *conditions: Argument) -> None:
        """Add a rule for a system call. Like systemd, ignore a call that this machine does not have."""
        number = self._lib.seccomp_syscall_resolve_name(call.encode())
        if number >= 0:
            array = (Argument * len(conditions))(*conditions)
            done = self._lib.seccomp_rule_add_array(
                self._context, ctypes.c_uint32(action), number, len(conditions), array
            )
            assert done == 0, (call, done)

    def load(self) -> None:
        assert self._lib.seccomp_load(self._context) == 0


def calls(groups: Iterable[str]) -> set[str]:
    """The names of the system calls in these groups, including the groups that they contain. A name without @ is a call
    itself."""
    found: set[str] = set()
    todo = list(groups)
    while todo:
        name = todo.pop()
        if name.startswith("@"):
            told = subprocess.run(
                ["systemd-analyze", "syscall-filter", name], capture_output=True, text=True, check=True
            )
            todo += [
                line.strip() for line in told.stdout.splitlines()[1:] if line.strip()[:1] not in ("", "#")
            ]
        else:
            found.add(name)
    return found


def filters(told: dict[str, list[str]]) -> list[Filter]:
    """The filters for SystemCallFilter, and for other lines that systemd implements with filters. Removes these lines from
    `told`."""
    allowed = calls(["@default"])
    for line in told.pop("SystemCallFilter"):
        named = calls(line.lstrip("~").split())
        allowed = allowed - named if line.startswith("~") else allowed | named
    denied: set[str] = set()
    for name, group in (
        ("ProtectKernelModules", "@module"), ("ProtectClock", "@clock"), ("ProtectKernelLogs", "syslog"),
        ("ProtectHostname", "sethostname setdomainname"), ("LockPersonality", "personality"),
    ):  # fmt: skip
        if told.pop(name, None):
            denied |= calls(group.split())
    listed = Filter(ERRNO | errno.EPERM)
    for call in allowed - denied:
        listed.rule(ALLOW, call)
    others = Filter(ALLOW)
    if told.pop("RestrictNamespaces", None):
        others.rule(ERRNO | errno.ENOSYS, "clone3")
        for call, place in (("clone", 0), ("unshare", 0), ("setns", 1)):
            for flag in (*NEW_NAMESPACES.values(), *OTHER_NAMESPACES):
                others.rule(ERRNO | errno.EPERM, call, Argument(place, MASKED_EQUAL, flag, flag))
    if told.pop("RestrictRealtime", None):
        others.rule(ERRNO | errno.EPERM, "sched_setscheduler", Argument(1, NOT_EQUAL, 0, 0))
    if told.pop("RestrictSUIDSGID", None):
        modes = {"chmod": 1, "fchmod": 1, "fchmodat": 2, "mkdir": 1, "mkdirat": 2, "open": 2, "openat": 3}
        for call, place in modes.items():
            for bit in (0o4000, 0o2000):
                others.rule(ERRNO | errno.EPERM, call, Argument(place, MASKED_EQUAL, bit, bit))
    families = {getattr(socket, name) for name in told.pop("RestrictAddressFamilies", [""])[0].split()}
    for family in set(range(64)) - families if families else ():
        others.rule(ERRNO | errno.EAFNOSUPPORT, "socket", Argument(0, MASKED_EQUAL, 0xFFFFFFFF, family))
    return [listed, others]


# --- the process


def main() -> None:
    unit, directory, command = Path(sys.argv[1]), Path(sys.argv[2]), sys.argv[3:]
    told = {name: value for name, value in settings(unit).items() if name not in NO_MEANS | OUTSIDE}
    kept = filters(told)
    check(libc.unshare(sum(NEW_NAMESPACES.values())), "unshare")
    mounts(told, directory)
    files, most = int(told.pop("LimitNOFILE")[0]), resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    files = files if most == resource.RLIM_INFINITY else min(files, most)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    os.umask(int(told.pop("UMask")[0], 8))
    assert told.pop("CapabilityBoundingSet") == told.pop("AmbientCapabilities") == [""]
    assert told.pop("NoNewPrivileges") == ["yes"]
    assert not told, f"{Path(__file__).name} does not know these lines of the unit yet: {', '.join(told)}"
    for capability in range(64):  # the kernel refuses numbers that it does not know
        libc.prctl(PR_CAPBSET_DROP, capability, 0, 0, 0)
    os.setgroups([])
    os.setresgid(USER, USER, USER)
    os.setresuid(USER, USER, USER)
    libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)  # only now, because a change of the user resets it
    check(libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "no new privileges")
    for one in reversed(kept):
        one.load()
    os.chdir("/")
    os.execv(command[0], command)


if __name__ == "__main__":
    main()
