"""Checks whether a peer can run on this machine and in this directory, for `atoll doctor`.

The checks change nothing. They try the ports as a start does, but neither create nor lock the directory, so that they
work beside a running peer. What a start would refuse is reported as a problem, in the same words.
"""

import asyncio
import ctypes
import errno
import os
import pwd
import resource
import socket
import sqlite3
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Final, NamedTuple

from atoll import __version__
from atoll.base.addresses import address_text, covers, host_of, named_url, with_host
from atoll.errors import AtollError, StartupError
from peer.base.authorities import expires_soon
from peer.base.reports.disk_fault import DATABASE_IS_OLDER
from peer.base.reports.records import Certificate
from peer.base.system import exists
from peer.network.tls.certificates import Certificates, Files
from peer.runtime import older_database, preflight, rejoin, tls_options
from peer.runtime.cluster_file import known_peers
from peer.runtime.recovery import stale_log
from peer.runtime.selftest import TRIALS, try_packages
from peer.runtime.settings import PeerConfig, is_initialised
from peer.storage.datadir import (
    CLUSTER_FILE,
    KEY_FILE,
    PEER_FILE,
    ROOT_FILE,
    WANTED_OPEN_FILES,
    DataDir,
    check_rows_link,
)
from peer.storage.syscalls import file_system, punch_hole

OK: Final = "ok"
WARNING: Final = "warning"
"""Something works now, but may fail later."""
PROBLEM: Final = "problem"
"""A peer cannot run, or its data is in danger."""

FEW_OPEN_FILES = 4096
"""Fewer open files are reported. A peer needs two for each client that reads, a few for each other peer, and some
hundred for segments."""
TRIED_BYTES = 64 * 1024
CONNECT_S = 2.0
CALLED_MOST = 64
"""How many other peers are tried at most."""


class Finding(NamedTuple):
    """The result of one check. `remedy` says in one line what to do; "" if there is nothing to do."""

    check: str
    state: str
    message: str
    remedy: str = ""


def refused(check: str, error: AtollError, state: str = PROBLEM) -> Finding:
    """The finding for an error of a start, whose message ends with the remedy."""
    return finding_of(check, state, str(error))


def finding_of(check: str, state: str, sentence: str) -> Finding:
    """The finding for a sentence that ends with its remedy: after the last `; `, or else after the last `: `. Without
    either, the remedy is ""."""
    for mark in ("; ", ": "):
        message, found, remedy = sentence.rpartition(mark)
        if found:
            return Finding(check, state, message, remedy)
    return Finding(check, state, sentence)


# --- the machine


def machine() -> Iterator[Finding]:
    """Check what all peers on this machine need: packages, open files, the clock."""
    yield _packages()
    yield _open_files()
    yield _clock()


def _packages() -> Finding:
    """Run the self-tests of the installed packages. If they pass, the finding lists the versions."""
    try:
        asyncio.run(try_packages())
    except StartupError as error:
        return refused("packages", error)
    python = ".".join(map(str, sys.version_info[:3]))
    versions = [f"Atoll {__version__}", f"Python {python}", f"SQLite {sqlite3.sqlite_version}"]
    for package, _, _ in TRIALS:
        with suppress(PackageNotFoundError):
            versions.append(f"{package} {version(package)}")
    return Finding("packages", OK, ", ".join(versions))


def _open_files() -> Finding:
    """Warn if a process may open fewer than FEW_OPEN_FILES files. The hard limit counts, because a peer raises the soft
    one itself."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    if most != resource.RLIM_INFINITY and most < FEW_OPEN_FILES:
        remedy = (
            f"raise the limit: ulimit -Hn {WANTED_OPEN_FILES}, or LimitNOFILE={WANTED_OPEN_FILES} in systemd"
        )
        message = f"a process may open {most:,} files, which limits clients and large rings"
        return Finding("open files", WARNING, message, remedy)
    count = "any number of" if most == resource.RLIM_INFINITY else f"{most:,}"
    return Finding("open files", OK, f"a process may open {count} files")


_NOT_SYNCHRONISED = 5  # TIME_ERROR of adjtimex(2)


def _clock() -> Finding:
    """Warn if the kernel reports that the clock is not synchronised. If the kernel does not tell, the finding is OK."""
    libc = ctypes.CDLL(None, use_errno=True)
    # struct timex has at most 208 bytes. Its first field, `modes`, is 0, so that the call sets nothing.
    state = libc.adjtimex(ctypes.create_string_buffer(512))
    if state == _NOT_SYNCHRONISED:
        message = "the clock is not synchronised: times of objects and expiry may be wrong"
        return Finding("clock", WARNING, message, "run an NTP client, such as chrony or systemd-timesyncd")
    if state < 0:
        return Finding("clock", OK, "the kernel does not report whether the clock is synchronised")
    return Finding("clock", OK, "the clock is synchronised")


# --- the directory and the ports


def directory_and_ports(config: PeerConfig, *, running: bool) -> Iterator[Finding]:
    """Check a peer's directory, the permissions of its keys, its ports and, with TLS, its certificate. `running`: the
    peer runs now, so the ports are not tried."""
    yield from _directory(config.data, running)
    yield from _secrets(config.data)
    if running:
        yield Finding("ports", OK, f"the peer runs, with ports {_ports(config)} on {config.host}")
    else:
        yield _tried("ports", lambda: _free(config), f"ports {_ports(config)} on {config.host} are free")
    if config.serves_tls:
        yield _certificate(config)


def _ports(config: PeerConfig) -> str:
    """The three port numbers, for a message."""
    return ", ".join(map(str, config.ports))


def _free(config: PeerConfig) -> None:
    """Raise StartupError if `--host` does not resolve, if a port cannot be bound, or if the API would be exposed
    without TLS or `--insecure`."""
    preflight.refuse_options(config)
    preflight.try_ports(config)


def _tried(check: str, attempt: Callable[[], object], fine: str) -> Finding:
    """The finding for `attempt`: a problem if it raises an AtollError, otherwise OK with the message `fine`."""
    try:
        attempt()
    except AtollError as error:
        return refused(check, error)
    return Finding(check, OK, fine)


def _directory(data: Path, running: bool) -> Iterator[Finding]:
    """Check the directory, its owner, the features of its file system and the free space. The first problem ends the
    checks."""
    try:
        concerns = DataDir.examine(data)
        check_rows_link(data)
    except StartupError as error:
        yield refused("directory", error)
        return
    if is_initialised(data) and (problem := _database_problem(data, running)):
        yield problem
        return
    if not is_initialised(data) and exists(data / CLUSTER_FILE):
        remedy = "if this is an unfinished copy, mount the original; otherwise start Atoll, and do what its log says"
        yield Finding("directory", PROBLEM, f"a peer has run in {data}, but {PEER_FILE} is missing", remedy)
        return
    for concern in concerns:
        yield Finding("directory", WARNING, concern.message, concern.remedy)
    nearest = next(path for path in (data.absolute(), *data.absolute().parents) if exists(path))
    owner = nearest.stat().st_uid
    if nearest == data.absolute() and owner != os.geteuid():
        with suppress(KeyError):
            yield Finding(
                "directory",
                WARNING,
                f"{data} belongs to {pwd.getpwuid(owner).pw_name}, but this runs as {pwd.getpwuid(os.geteuid()).pw_name}",
                "run the peer and its tools as one user",
            )
    system = file_system(nearest).name
    if why := _lacks(nearest):
        message = f"{nearest} is on {system}, which cannot {why}"
        yield Finding("directory", PROBLEM, message, "give a directory on ext4, XFS or btrfs as --data")
        return
    space = os.statvfs(nearest)
    free, total = space.f_bavail * space.f_frsize, space.f_blocks * space.f_frsize
    state = "holds a peer" if is_initialised(data) else "is ready for a new peer"
    yield Finding(
        "directory", OK, f"{data} {state}, on {system} with {free / 1e9:,.1f} of {total / 1e9:,.1f} GB free"
    )


def _database_problem(data: Path, running: bool) -> Finding | None:
    try:
        if running and rejoin.is_waiting(data):
            waits = (
                f"the peer of {data} has lost its database or its place in the ring, and waits to join again"
            )
            return Finding("directory", PROBLEM, waits, rejoin.IF_NOT_ADMITTED)
        if not running and stale_log.judge(data, in_place=False) is stale_log.Verdict.REFUSE:
            return Finding("directory", PROBLEM, stale_log.problem_of(data), stale_log.remedy(data))
        is_older = older_database.was_asked(data) if running else older_database.is_older(data)
    except (AtollError, OSError) as error:
        remedy = (
            "mount its disk, or put the complete database back. If it is lost, start the peer, which copies it if a"
            " majority of the peers still have theirs"
        )
        return Finding("directory", PROBLEM, str(error), remedy)
    message = f"{data}: {DATABASE_IS_OLDER}"
    return Finding("directory", PROBLEM, message, older_database.remedy(data)) if is_older else None


def _lacks(path: Path) -> str:
    """The first thing that peers need and the file system of `path` cannot do; "" if nothing is missing, or if that
    cannot be tested. The test uses a file without a name, which leaves nothing behind."""
    with suppress(OSError), tempfile.TemporaryFile(dir=path) as file:
        try:
            punch_hole(file.fileno(), 0, TRIED_BYTES)
        except OSError as error:
            return "punch holes into files" if error.errno == errno.EOPNOTSUPP else ""
    return ""


def _secrets(data: Path) -> Iterator[Finding]:
    """Yield a problem for each of cluster.key and root.json whose mode gives the group or others any permission."""
    for name in (KEY_FILE, ROOT_FILE):
        path = data / name
        with suppress(OSError):
            if path.stat().st_mode & 0o077:
                yield Finding("permissions", PROBLEM, f"others can read {path}", f"chmod 600 {path}")


def certified_url(config: PeerConfig, url: str) -> str:
    """`url`, under a name for which the certificate of `--tls-cert` is valid."""
    if config.tls_cert and config.tls_key:
        with suppress(StartupError):
            return named_url(Certificates(Files(config.tls_cert, config.tls_key)).names, url)
    return url


def certificate_names(
    machine: str, api_url: str, certificate: Certificate, answers_at: Callable[[str], bool]
) -> Finding | None:
    """A warning if clients refuse a machine's links, or if no name in its certificate leads to it. A name may have several
    addresses. `answers_at` says whether the machine answers at a URL with another address, as behind a NAT."""
    names, links, host = certificate["names"], certificate.get("links_url", ""), host_of(api_url)
    start = f"the certificate of {machine} is for {', '.join(names) or 'no name'}"
    direct = with_host(api_url, host_of(links))
    if not covers(names, links) and links.lower() == direct:  # another port is a proxy's
        way = "restart it with a --public-url that has such a name, or get another certificate"
        return Finding("certificates", WARNING, f"{start}, but its links begin with {links}", way)
    if covers(names, api_url):
        return None
    for url in dict.fromkeys([direct, *(named_url([name], api_url) for name in names)]):
        if covers(names, url) and (_addresses(url) & _addresses(api_url) or answers_at(url)):
            return None
    way = f"add {host} to the DNS records of such a name, or give the machine one of its own with --advertise"
    return Finding("certificates", WARNING, f"{start}, which does not lead from here to {host}", way)


def _addresses(url: str) -> set[object]:
    try:
        return {entry[4][0] for entry in socket.getaddrinfo(host_of(url), None)}
    except OSError, ValueError:
        return set()


def _certificate(config: PeerConfig) -> Finding:
    """Check that the files of `--tls-cert` and `--tls-key` are usable and do not expire soon. OK for `--tls auto`."""
    if config.tls_cert is None or config.tls_key is None:
        return Finding("certificate", OK, "the peer makes and renews its certificate itself")
    try:
        tls_options.check(config)
        info = Certificates(Files(config.tls_cert, config.tls_key)).info()
    except StartupError as error:
        return Finding("certificate", PROBLEM, str(error), "put the files of --tls-cert and --tls-key right")
    if expires_soon(left_s := info["expires_in_s"], info["lifetime_s"]):
        when = "has expired" if left_s <= 0 else f"expires in {left_s / 86_400:.1f} days"
        state = PROBLEM if left_s <= 0 else WARNING
        return Finding(
            "certificate", state, f"{config.tls_cert} {when}", "renew it; a running peer takes it over"
        )
    return Finding("certificate", OK, f"{config.tls_cert} is valid for {left_s / 86_400:.0f} days")


# --- the other peers


def other_peers(config: PeerConfig) -> Iterator[Finding]:
    """Check whether the peers named by `--join`, or else those in DIR/cluster.json, accept connections from this
    machine. Tries up to CALLED_MOST of them, only by TCP and without a handshake. Yields nothing if no other peer is
    known."""
    own = config.advertised_host, config.peer_port
    seeds = [place for place in config.join or known_peers(config.data) if place != own][:CALLED_MOST]
    if not seeds:
        return
    with ThreadPoolExecutor(len(seeds)) as pool:
        silent = [seed for seed, listens in zip(seeds, pool.map(_listens, seeds), strict=True) if not listens]
    if silent:
        some = ", ".join(address_text(*seed) for seed in silent[:4])
        yield Finding(
            "other peers",
            WARNING,
            f"nothing listens at {some}" + (f" and {len(silent) - 4} more" if silent[4:] else ""),
            "start these peers, or let TCP and UDP to their ports through the firewalls",
        )
    else:
        count = "the other peer takes" if len(seeds) == 1 else f"all {len(seeds)} other peers take"
        yield Finding("other peers", OK, f"{count} connections from here")


def _listens(address: tuple[str, int]) -> bool:
    """Whether a TCP connection to the address opens within CONNECT_S."""
    try:
        socket.create_connection(address, timeout=CONNECT_S).close()
    except OSError:
        return False
    return True
