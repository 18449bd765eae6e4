"""Runs a peer in this process, from the checks before its start until a signal.

`atoll peer` calls `run_peer`. The ports are tried before the directory is opened, and the directory is locked before
anything in it is read. If a peer has lost its database, or was removed while it was away, it comes back in the same
process under a new id.
"""

import asyncio
import contextlib
import gc
import logging
import os
import signal
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from atoll.base.addresses import address_text
from atoll.errors import AtollError, Corrupt, Full, StartupError
from peer.base import logs
from peer.base.failures import FAILURES
from peer.base.jobs.loops import supervised
from peer.base.machine import Shared
from peer.base.reports.disk_fault import DATABASE_IS_OLDER
from peer.base.system import exists
from peer.base.tasks import cancel_all
from peer.gateway.http.accesslog import ACCESS_LOG
from peer.network.tls.certificates import ignore_hangup
from peer.replication.agreement.identity import Amnesia
from peer.replication.healing.departure import Evicted, Overruled, Removed
from peer.runtime import (
    advertise,
    cluster_file,
    faults,
    identity_files,
    masterkeys,
    older_database,
    preflight,
    rejoin,
    tls_options,
)
from peer.runtime.join import LeftOut
from peer.runtime.notify import SERVING, Supervisor
from peer.runtime.peer import Peer
from peer.runtime.rejoin import Forgot
from peer.runtime.selftest import try_packages
from peer.runtime.settings import PEER_FILE, PeerConfig
from peer.storage.datadir import USE_FILE, DataDir
from peer.storage.rows import UNREADABLE
from peer.storage.syscalls import used_inodes

log = logging.getLogger("atoll.peer")

Life = Callable[[PeerConfig, DataDir, asyncio.Event, Supervisor], Coroutine[Any, Any, None]]
_COMES_BACK = (Forgot, LeftOut, Evicted, Overruled, Amnesia)
RETURNS_EVERY_S = 60.0
"""The least time between two returns under a new id. Each return changes the ring, so a disk that keeps losing its data
must not cause them continuously."""
SLOW_RETURN_S = 2.0
"""A return that takes longer is reported to the supervisor."""

GARBAGE_AFTER = 20_000
"""How many more containers than before exist when Python next looks for cycles. Requests leave none behind, but with the
default of 700, each burst of requests starts a search."""
COLLECT_EVERY_S = 600.0
"""With that threshold, Python may not look for cycles among old objects for days."""


def run_peer(config: PeerConfig, shared: Shared | None = None, supervisor: Supervisor | None = None) -> None:
    """Run one peer in the foreground until SIGTERM, SIGINT or, without TLS, SIGHUP, or until it has left the ring at an
    operator's request. After an eviction it joins again under a new id, unless it was still joining. Raises
    StartupError and other AtollErrors.

    With `shared` the peer is one of a machine: it accepts clients from these sockets, and SIGHUP never stops it.
    """
    _run(config, partial(_run_until_signal, shared=shared), shared is not None, supervisor)


def found(config: PeerConfig) -> None:
    """Found a cluster as `config` says, then stop; the peer can be started afterwards. If a founding was interrupted,
    another call completes it. Prints the new root key to standard output. Raises an AtollError if the start fails,
    StartupError if a signal interrupts it."""
    _run(config, _found_and_stop)


def _run(config: PeerConfig, life: Life, shares: bool = False, supervisor: Supervisor | None = None) -> None:
    """Set up the process for a peer (log, umask 077, garbage collector), then run `_serve` with `life` in a new event
    loop until it ends."""
    logs.PEER.name = config.name
    logs.set_up(config.log_level, config.log_format)
    os.umask(0o077)  # other users must not read what a peer writes
    if config.access_log:
        ACCESS_LOG.open(config.access_log)
    import uvloop

    # The objects of modules are never garbage, so full collections need not examine them.
    gc.freeze()
    gc.set_threshold(GARBAGE_AFTER, 10, 10)
    try:
        uvloop.run(_serve(config, life, shares, supervisor))
    finally:
        ACCESS_LOG.close()
        logs.flush()  # before the command prints the reason for the end


async def _collect_cycles() -> None:
    while True:
        await asyncio.sleep(COLLECT_EVERY_S)
        gc.collect()


async def _serve(
    config: PeerConfig, life: Life, shares: bool = False, supervisor: Supervisor | None = None
) -> None:
    """Check packages, options, certificates, master keys and ports, open the directory, and run `life` in it. Meanwhile
    report to the supervisor, and simulate the faults that `atoll dev` asks for.

    SIGTERM, SIGINT and, without TLS, SIGHUP set the event `stop` that `life` gets. After `life` they are ignored.
    """
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(FAILURES.on_loop)
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    # With TLS, SIGHUP means that the certificates should be read again. Without, it means that the terminal was closed.
    loop.add_signal_handler(signal.SIGHUP, ignore_hangup if config.serves_tls or shares else stop.set)
    await try_packages()
    preflight.refuse_options(config)
    preflight.warn_of_options(config)
    tls_options.check(config)
    masterkeys.check(config)
    preflight.try_ports(config, for_clients=not shares)
    directory = DataDir.open(config.data)
    supervisor = supervisor or Supervisor()
    beside = [
        asyncio.create_task(supervised(supervisor.follow, "supervisor")),
        asyncio.create_task(supervised(partial(faults.simulate, config.data), "simulated faults")),
        asyncio.create_task(supervised(_collect_cycles, "cycles")),
    ]
    try:
        for warning in directory.warnings:
            log.warning("%s", warning)
        await life(config, directory, stop, supervisor)
        if not shares and cluster_file.has_left(config.data):  # `serve` gives its own advice
            log.warning(
                "this peer was removed or replaced on request; to let it join again, run `%s` and start it",
                older_database.approval(config.data),
            )
    finally:
        _ignore_signals(loop)
        directory.close()
        await cancel_all(*beside)


def _ignore_signals(loop: asyncio.AbstractEventLoop) -> None:
    """Ignore SIGTERM, SIGINT and SIGHUP until this process has ended. Closing the loop restores their default action:
    if a supervisor repeated SIGTERM, or the terminal closed, that would kill a peer during its orderly stop."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        loop.remove_signal_handler(number)
        signal.signal(number, signal.SIG_IGN)


async def _found_and_stop(config: PeerConfig, directory: DataDir, stop: asyncio.Event, _: Supervisor) -> None:
    """Start a peer once and stop it, so that the directory holds all files of a start. Raises StartupError if `stop` is
    set before the start is complete."""
    peer = Peer(config, directory, asyncio.get_running_loop())
    try:
        if not await _unless(stop, peer.start()):
            raise StartupError("interrupted; run it again with the same options")
    finally:
        await peer.stop()


async def _run_until_signal(
    config: PeerConfig,
    directory: DataDir,
    stop: asyncio.Event,
    supervisor: Supervisor,
    shared: Shared | None = None,
) -> None:
    """Run a peer until a signal. If it has to end before, start it again: under a new id if it lost its database or its
    place in the ring, or with another address if that of the machine has changed. It takes a new id at most once in
    RETURNS_EVERY_S.

    If the peer was asked to leave, or was removed while it was still joining, return without an error, so that the exit
    code is 0 and no supervisor restarts it. Raises any other error.
    """
    loop = asyncio.get_running_loop()
    returns_s = loop.time() + (RETURNS_EVERY_S if shared is not None and shared.has_returned else 0.0)
    is_approved = exists(directory.path / USE_FILE)  # REJOIN-5; the start of a peer removes the file
    if cluster_file.has_left(directory.path):
        if not is_approved:
            return
        cluster_file.note_left(directory, left=False)
    while not stop.is_set():
        present = config
        if shared is None:
            others = cluster_file.known_peers(directory.path)
            present = await advertise.with_present_address(config, directory.read_json(PEER_FILE), others)
        try:
            return await _run_once(present, directory, stop, supervisor, shared)
        except advertise.Moved:
            continue
        except older_database.Older as older:
            await _unless(
                stop, _settle_older_database(present, directory, older, stop, supervisor, is_approved)
            )
            is_approved = False
            if shared is not None:
                return  # `serve` may have closed the clients' ports; it opens them and starts the peer again
            continue
        except _COMES_BACK as error:
            why = error.with_traceback(None)  # the traceback would keep the former peer's buffers in memory
        except Removed:  # an operator asked it to leave; the log has said so
            cluster_file.note_left(directory)
            return
        pause_s = returns_s - loop.time()
        returns_s = max(returns_s, loop.time()) + RETURNS_EVERY_S
        is_approved &= isinstance(why, LeftOut | Forgot)  # it is not meant for a removal since the start
        was_slow = await _come_back_and_report(
            present, directory, why, stop, supervisor, pause_s, is_approved
        )
        is_approved = False
        if shared is not None and was_slow:
            return  # as above: `serve` may have closed the clients' ports


async def _come_back_and_report(
    config: PeerConfig,
    directory: DataDir,
    why: AtollError,
    stop: asyncio.Event,
    supervisor: Supervisor,
    pause_s: float = 0.0,
    is_approved: bool = False,
) -> bool:
    """Pause, and `_come_back`. If that takes over SLOW_RETURN_S, report why this peer waits, and return True. Sets
    `stop` if the peer was removed on request."""
    is_slow = False

    def report_wait() -> None:
        nonlocal is_slow
        is_slow = True
        supervisor.set_peer(lambda: [f"{rejoin.NOT_ADMITTED}, because {why}. {rejoin.IF_NOT_ADMITTED}"])
        supervisor.report()

    timer = asyncio.get_running_loop().call_later(SLOW_RETURN_S, report_wait)
    try:
        await _pause(pause_s, stop)
        if await _come_back(config, directory, why, stop, is_approved):
            supervisor.set_peer(lambda: [rejoin.ADMITTED])
            supervisor.report()
    except Removed:
        cluster_file.note_left(directory)
        stop.set()
    finally:
        timer.cancel()
    return is_slow


async def _settle_older_database(
    config: PeerConfig,
    directory: DataDir,
    older: older_database.Older,
    stop: asyncio.Event,
    supervisor: Supervisor,
    is_approved: bool,
) -> None:
    """Return once the operator has accepted the database, or the peer has rejoined with a new one or has left."""
    supervisor.set_peer(lambda: [f"{DATABASE_IS_OLDER}. {older_database.remedy(directory.path)}"])
    keys = identity_files.cluster_keys(config, directory)
    why = await older_database.wait_for_decision(config, directory, keys, older)
    supervisor.set_peer(None)
    if isinstance(why, LeftOut) and why.asked:
        log.warning("%s", why)
        cluster_file.note_left(directory)
        stop.set()
    elif why is not None:
        await _come_back_and_report(config, directory, why, stop, supervisor, is_approved=is_approved)


async def _pause(delay_s: float, stop: asyncio.Event) -> None:
    """Wait for `delay_s`, or until `stop` is set."""
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(stop.wait(), max(delay_s, 0.0))


async def _run_once(
    config: PeerConfig, directory: DataDir, stop: asyncio.Event, supervisor: Supervisor, shared: Shared | None
) -> None:
    """Run one peer until `stop` is set. If it ends for another reason, raise that: one of _COMES_BACK, Moved, Removed,
    StartupError or another AtollError. A damaged database is raised as Forgot; a read error of the disk, or a full
    disk, as StartupError."""
    peer = None
    try:
        rejoin.check_database(directory)
        peer = Peer(config, directory, asyncio.get_running_loop(), shared)
        if await _unless(stop, peer.start()):
            supervisor.set_peer(
                peer.waits_for, f"{SERVING} {address_text(config.advertised_host, config.api_port)}"
            )
            peer.on_confirmed.append(supervisor.report)  # without waiting for its next turn
            supervisor.report()  # a single peer may be confirmed already
            await _unless(stop, peer.ended.wait())
        if peer.fatal is not None:
            raise peer.fatal
        supervisor.stopping(config.drain_s)
        log.info("stopping: requests in flight get %g s", config.drain_s)
    except Corrupt as error:
        if error.code == UNREADABLE:
            raise StartupError(f"{directory.path}: {error}") from error
        raise Forgot(str(error)) from error
    except Full as error:
        needs = "free inodes" if used_inodes(directory.rows_path.parent) == 1 else "a few MiB"
        raise StartupError(f"{error}: a start needs {needs}; free space there, and start it again") from error
    finally:
        supervisor.set_peer(None)
        if peer is not None:
            await peer.stop()


async def _come_back(
    config: PeerConfig, directory: DataDir, why: AtollError, stop: asyncio.Event, is_approved: bool
) -> bool:
    """Rejoin the ring under a new id. The peer keeps its chunks, and gets a new database. `why` is the error that ended
    the peer; the ring of a LeftOut is first written to DIR/cluster.json. Return True once admitted, False if `stop` was
    set first. Raises as `rejoin.come_back`, and StartupError if only this disk has what it served alone."""
    if isinstance(why, LeftOut):
        if why.overrules and cluster_file.was_alone(directory.path):
            problem, remedy = cluster_file.left_behind(directory.path, alone=True)
            raise StartupError(f"{directory.path} does not join again: {problem}; {remedy}")  # DISK-6
        cluster_file.note_cluster(directory, "", why.epoch)
    keys = identity_files.cluster_keys(config, directory)
    work = rejoin.come_back(config, directory, keys, why, keep=_overrules(why), is_approved=is_approved)
    return await _unless(stop, work)


def _overrules(why: AtollError) -> bool:
    """Whether an operator's override removed this peer, so that its former database must be kept."""
    return isinstance(why, Overruled) or (isinstance(why, LeftOut) and why.overrules)


async def _unless(stop: asyncio.Event, work: Coroutine[Any, Any, object]) -> bool:
    """Run `work` and return True, or raise what it raises. If `stop` is set first, cancel `work` and return False."""
    task = asyncio.ensure_future(work)
    signalled = asyncio.ensure_future(stop.wait())
    try:
        await asyncio.wait((task, signalled), return_when=asyncio.FIRST_COMPLETED)
        if not task.done():
            return False
        task.result()
        return True
    finally:
        await cancel_all(task, signalled)
