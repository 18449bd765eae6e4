"""Runs one peer for each disk of a machine, from the first look at the disks until a signal.

The supervisor decides nothing about the ring, and keeps nothing that the disks do not say: killed and started again, it
loses nothing. It touches neither disks nor network, as either may hang. Such work is a *job*, a child of its own.

MACHINE-1  A peer starts only after a new look at its directory, so never on the mount point of a disk that has gone.
MACHINE-2  At the start nothing is written until options, directories and ports have passed their checks.
MACHINE-3  A starting machine is ready only when each of its peers is ready, has ended, or is LATE_S behind the first, and
    the file of `--apply` is applied. So machines that restart one after the other never lack a majority.
MACHINE-4  With a wildcard `--host` the peers call each other at loopback, so they need neither an address nor a name server.
"""

from __future__ import annotations

import gc
import logging
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import uvloop

from peer.base import logs
from peer.base.addresses import address_text
from peer.base.machine import SLOTS, Board, DiskNotice, Notice, Shared, Standing, inboxes, listen
from peer.errors import AtollError, StartupError, invalid_argument
from peer.machine import disks, enrollment, network_identity
from peer.machine.address import AdvertisedAddress
from peer.machine.children import Child, Children, Task
from peer.machine.disks import DiskPlan, DiskScan, MachinePlan
from peer.machine.first_epoch import code_problem
from peer.machine.outage import Outage
from peer.machine.peer_options import host_name
from peer.machine.planner import Planner
from peer.machine.settings import MachineConfig
from peer.rpc import resolver
from peer.runtime import masterkeys, preflight, tls_options
from peer.runtime.advertise import readdressed
from peer.runtime.notify import Supervisor
from peer.runtime.run import run_peer
from peer.runtime.settings import PeerConfig, is_wildcard
from peer.runtime.twin import HANGS_S
from peer.status.node_status import DISK_CODES
from peer.storage.durable import EXIT_IO_ERROR

log = logging.getLogger("atoll.serve")

TICK_S = 1.0
SCAN_TIMEOUT_S = 30.0
"""The deadline of a look at a disk. One that sleeps needs ten seconds."""
CALL_S = 120.0
LATE_S = 60.0
WATCHDOG_S = 60.0
STOP_S = 15.0
"""What a peer gets for its stop, beyond `--drain`."""
_HANGS = "it hangs, so Atoll has stopped using it"
_RESIGNED = ("it became read-only, so Atoll has stopped using it", "it hung, so Atoll has stopped using it")
"""By `Board.hangs`."""
_AFTER_GIVING_UP = (
    "Read the kernel's log (`dmesg`), then mount the disk again, or an empty one in its place. If it cannot be"
    " unmounted because it still hangs, restart the machine."
)
"""For a peer that has resigned, but cannot end while it hangs in its disk."""


class Stopped(Exception):
    """A signal has asked the machine to stop."""


def serve(
    machine: MachineConfig,
    reread: Callable[[], tuple[Path, ...]],
    apply: Callable[[PeerConfig], None] | None = None,
) -> int:
    """Run the machine until SIGTERM or SIGINT, or until none of its disks is left. Return the exit code.

    At SIGHUP `reread` returns the directories anew. `apply` gets the options of a peer that is ready, at the start and
    at SIGHUP. Both run as jobs.
    """
    os.umask(0o077)
    level, form = machine.given.get("log_level", "info"), machine.given.get("log_format", "auto")
    logs.PEER.has_siblings = True
    logs.set_up(level, form, sys.stderr)  # without a thread
    gc.collect()
    gc.freeze()  # a collection would write to the memory that the peers share
    running = Machine(machine, reread, apply)
    try:
        return running.run()
    except Stopped:
        return 0
    finally:
        running.stop()


class Start(NamedTuple):
    """What a peer was started with. `slot` is its place on the board."""

    options: PeerConfig
    seen: DiskScan | None
    slot: int


class Machine:
    """The supervisor's state: the latest plan of the disks, and the children that carry it out."""

    _survey: Planner

    def __init__(
        self,
        config: MachineConfig,
        reread: Callable[[], tuple[Path, ...]],
        apply: Callable[[PeerConfig], None] | None,
    ) -> None:
        self._config, self._reread, self._apply = config, reread, apply
        self._children = Children()
        self._board = Board()
        self._inboxes = inboxes()
        self._outage = Outage(self._children)
        self._above = Supervisor()
        os.environ.pop("NOTIFY_SOCKET", None)
        self._terminal = sys.stderr.isatty()
        self._sockets: tuple[socket.socket, ...] = ()
        self._address: AdvertisedAddress | None = None
        self._peers: dict[Path, Task] = {}
        self._began: dict[Path, Start] = {}
        self._resigned: dict[Path, str] = {}
        self._entry, self._applying = Task(), Task()
        self._serving: set[Child] = set()
        self._entering: list[Path] = []
        self._unlisted: list[Path] = []
        """Paths that were in use when a reload took them off the list."""
        self._applied = apply is None
        self._notice = Notice(("starting", *self._unapplied()), ())
        self._board.post(self._notice)
        self._first_ready_s: float | None = None
        self._started = self._hung_up = self._due = False
        self._waited_s = time.monotonic()

    def run(self) -> int:
        where = self._call(
            partial(network_identity.find_identity, self._config), "finding this machine's address"
        )
        self._survey = Planner(self._config, where, self._children, self._await)
        self._call(partial(_check, self._plan), "checking the options")
        self._carry_out()
        while True:
            self._wait()
            if (code := self._follow()) is not None:
                # Only after a peer has served: starts that fail again and again must not send a message each.
                if self._first_ready_s is not None and (problems := self._untold()):
                    self._await([self._outage.last_word(self._options(), problems)], CALL_S)
                return code
            self._outage.follow(self._options(), self._untold(), serving=bool(self._ready()))
            self._follow_address()
            if self._hung_up:
                self._reload()
            elif (paths := self._wanted()) != self._plan.machine.paths or self._due:
                self._look_again(replace(self._plan.machine, paths=paths))

    @property
    def _plan(self) -> MachinePlan:
        return self._survey.plan

    # --- waiting

    def _wait(self) -> None:
        """Wait for a tick at most, and report to systemd. Raises Stopped."""
        numbers = self._children.wait(TICK_S if not self._due else 0.05)
        if signal.SIGHUP in numbers and self._terminal and not sys.stderr.isatty():
            raise Stopped  # the terminal was closed
        if numbers & {signal.SIGTERM, signal.SIGINT}:
            raise Stopped
        self._hung_up |= signal.SIGHUP in numbers
        before_s, self._waited_s = self._waited_s, time.monotonic()
        for child in self._children:  # a pause of the whole machine is no child's silence
            child.silent_s += min(self._waited_s - before_s, TICK_S)
        self._above.report()

    def _call(self, work: Callable[[], Any], what: str) -> Any:
        """Return or raise what the job `work` does."""
        child = self._children.job(work)
        self._await([child], CALL_S)
        if child.code is None:
            child.send(signal.SIGKILL)
            raise StartupError(f"{what} did not end within {CALL_S:g} s; check disks and name service")
        if failure := child.failure():
            raise failure
        return child.value

    def _await(self, jobs: Sequence[Child], within_s: float = SCAN_TIMEOUT_S) -> None:
        until_s = time.monotonic() + within_s
        while any(job.code is None for job in jobs) and time.monotonic() < until_s:
            self._wait()

    # --- the disks

    def _look_again(self, config: MachineConfig) -> None:
        self._due = False
        starting = [path for path in self._running() if not self._peers[path].is_ready]
        self._survey.renew(config, self._running(), [*self._entering, *starting])
        self._carry_out()

    def _wanted(self) -> tuple[Path, ...]:
        """The paths of the plan, without the unlisted ones whose peers have left the ring."""
        return tuple(
            one.path for one in self._plan.disks if one.state != "left" or one.path not in self._unlisted
        )

    def _running(self) -> list[Path]:
        return [path for path, peer in self._peers.items() if peer.child is not None]

    def _ready(self) -> list[PeerConfig]:
        return [self._began[path].options for path, peer in self._peers.items() if peer.is_ready]

    def _reload(self) -> None:
        """SIGHUP: read certificates, the list of directories and the file of `--apply` again, and end all pauses."""
        self._hung_up = False
        log.info("SIGHUP: looking at the disks again")
        for task in self._peers.values():
            if task.child is not None:
                task.child.send(signal.SIGHUP)
        for task in (*self._peers.values(), self._entry, self._applying):
            task.wakes(at_once=True)
        self._applied = self._apply is None
        try:
            paths = self._call(self._reread, "reading the list of directories")
            kept = [path for path in (*self._running(), *self._entering) if path not in paths]
            self._look_again(replace(self._config, paths=(*paths, *kept)))
        except AtollError as error:
            log.error("%s; the list of directories stays as it was", error)
            self._due = True
            return
        self._unlisted = kept
        for path in kept:
            log.warning("%s is served until the next start; `atoll node remove` moves its data away", path)

    def _carry_out(self) -> None:
        """Start the peers of members, and the one job that brings all new disks into the ring."""
        plan = self._plan
        self._survey.publish()
        if self._address is None or self._address.meant != plan.peer.advertised_host:
            where, seen = self._survey.where, list(filter(None, self._survey.seen.values()))
            guessed = where.advertise == plan.peer.advertise and not (
                where.listed or "advertise" in self._config.given
            )
            self._address = AdvertisedAddress(plan.peer, seen, guessed=guessed)
        for disk in plan.disks:
            if disk.state == "member" and self._peers.setdefault(disk.path, Task()).may_begin:
                self._start(disk)
        new = [disk for disk in plan.disks if disk.state == "new"]
        if new and self._entry.may_begin:
            self._entering = [disk.path for disk in new]
            self._entry.begin(self._children.fork(partial(self._enter, new)))

    def _start(self, disk: DiskPlan) -> None:
        assert disk.peer is not None
        options = self._at_present(disk.peer)
        slot = min({*range(SLOTS)} - {self._began[path].slot for path in self._running()})
        self._resigned.pop(disk.path, None)
        self._began[disk.path] = Start(options, self._survey.seen[disk.path], slot)
        if not self._sockets:
            self._sockets = listen(options.host, options.s3_port), listen(options.host, options.api_port)
        s3, api = self._sockets
        shared = Shared(
            s3, api, self._board, slot, self._inboxes, len(self._plan.disks), self._plan.peer.zone
        )
        self._peers[disk.path].begin(self._children.fork(partial(_run, disk, options, self._plan, shared)))

    def _enter(self, new: Sequence[DiskPlan], link: socket.socket) -> None:
        for one in self._sockets:
            one.close()
        for disk in new:
            disks.prepare(disk, self._plan)
        above = Supervisor({}, link=link)

        def say(text: str) -> None:
            log.info("%s", text)
            above.set_peer(lambda: [text])
            above.report()

        options = [self._at_present(disk.peer) for disk in new if disk.peer is not None]
        held = list(map(self._at_present, _peers_of(self._plan, "member")))
        resolver.shortcut = partial(_shortcut, options[0], self._board)
        uvloop.run(
            enrollment.enroll(
                self._plan.machine, options, held, self._plan.may_bootstrap, say, self._plan.doubt
            )
        )

    # --- the address

    def _at_present(self, options: PeerConfig) -> PeerConfig:
        assert self._address is not None
        follows = options.advertise == self._address.meant
        return readdressed(options, self._address.present) if follows else options

    def _follow_address(self) -> None:
        """Stop the peers that advertise a former address. They start again with the present one, and its certificate."""
        assert self._address is not None
        self._address.poll(time.monotonic(), self._sockets[0].getsockname()[0] if self._sockets else "")
        for path, peer in self._peers.items():
            child, options = peer.child, self._began[path].options
            # Before its first report, a peer would die of the signal.
            if (
                child
                and child.said
                and "STOPPING" not in child.said
                and self._at_present(options) is not options
            ):
                child.send(signal.SIGTERM)

    # --- what the children do

    def _follow(self) -> int | None:
        """React to what the children said, and to those that ended. Return an exit code if no disk is left."""
        last = None
        for path, peer in self._peers.items():
            if (child := peer.ended()) is not None:
                if self._board.standing[slot := self._began[path].slot] == Standing.RESIGNED:
                    self._resigned[path] = _RESIGNED[self._board.hangs[slot]]
                self._board.clear(slot)
                self._peer_ended(path, peer, last := child)
            elif peer.child is not None and _hangs(peer.child):
                self._give_up(path, peer.child)
            elif peer.child is not None and peer.is_ready and peer.child.silent_s > WATCHDOG_S:
                log.error("the peer of %s has not answered for %g s, and is killed", path, WATCHDOG_S)
                peer.child.silent_s = 0.0
                peer.child.send(signal.SIGKILL)
        if (child := self._entry.ended()) is not None:
            self._entering, self._due = [], True
            if failure := child.failure():
                if not self._peers:
                    raise failure
                self._entry.pause()
                log.error("%s; the new disks try again in %g s", failure, self._entry.pause_s)
        for task in (*self._peers.values(), self._entry):
            self._due |= task.wakes(at_once=False)
        serving = {child for child in self._children if child.said.get("SERVING")}
        self._due |= not serving <= self._serving  # a peer may have come back under a new id
        self._serving = serving
        self._due |= self._survey.has_changed()
        self._follow_apply()
        self._publish()
        if self._running():
            return None
        self._close_ports()  # clients go to another machine, rather than wait here
        return None if self._entry.child is not None else self._exit_code(last)

    def _give_up(self, path: Path, child: Child) -> None:
        """The peer ends when its disk answers, and is then started again."""
        if self._board.standing[slot := self._began[path].slot] != Standing.RESIGNED:
            log.error("%s: %s. %s", path, _HANGS, _AFTER_GIVING_UP)
            child.send(signal.SIGKILL)
            self._board.resign(slot, hangs=True)

    def _peer_ended(self, path: Path, peer: Task, child: Child) -> None:
        if child.code == EXIT_IO_ERROR and (seen := self._began[path].seen) is not None:
            self._survey.failed[path] = seen
        if child.code in (0, EXIT_IO_ERROR) and time.monotonic() - peer.began_s > TICK_S:
            self._due = True
            return
        peer.pause()
        log.error("%s: %s; it starts again in %g s", path, peer.problem or "its peer ended", peer.pause_s)

    def _exit_code(self, last: Child | None) -> int | None:
        """While no peer runs: the exit code, or None if one may start again. Raises why the `last` peer ended if none
        was ever ready, as its options are wrong then."""
        failure = last.failure() if last is not None and last.code != EXIT_IO_ERROR else None
        if failure is not None and self._first_ready_s is None:
            raise failure
        states = {disk.state for disk in self._plan.disks}
        if self._due or any(self._children) or not states <= {"failed", "left"}:
            return None
        log.warning("no disk of this machine is left to serve")
        return EXIT_IO_ERROR if "failed" in states else 0

    def _follow_apply(self) -> None:
        task = self._applying
        if task.ended() is not None and task.problem:
            self._applied = False
            task.pause()
            log.error("--apply: %s; it is tried again in %g s", task.problem, task.pause_s)
        task.wakes(at_once=False)
        ready = self._ready()
        if (apply := self._apply) is not None and ready and not self._applied and task.may_begin:
            self._applied = True
            task.begin(self._children.job(partial(apply, ready[0])))

    # --- what others learn

    def _publish(self) -> None:
        """Tell the peers and systemd what the machine waits for, and how its disks are."""
        waits = self._waits() + ([] if self._started else self._unapplied())
        ready = self._ready()
        serving = ""
        if ready:
            address = address_text(ready[0].advertised_host, ready[0].api_port)
            serving = f"serving {len(ready)} of {len(self._plan.disks)} disks at {address}"
        if not (waits or self._started):
            self._started = True
            log.info("ready: %s", serving)
        disks = tuple(map(self._notice_of, self._plan.disks))
        absent = tuple(disk.member for disk in self._plan.disks if disk.absent)
        own = host_name(self._config, self._survey.where)
        machine = self._plan.peer.zone, own, bool(self._config.given.get("zone"))
        ports = tuple(peer.peer_port for peer in _peers_of(self._plan, "member"))
        notice = Notice(() if self._started else tuple(waits), disks, absent, machine, ports)
        if notice != self._notice:
            self._board.post(notice)
            self._notice = notice
        self._above.set_peer(lambda: waits, serving)
        self._above.report(ping=False)

    def _untold(self) -> list[str]:
        """What is wrong with the disks, if no peer of this machine or of another can tell the operator."""
        if self._running() or self._board.others_alert[0]:
            return []
        return [disk.message for disk in self._plan.disks if disk.state in DISK_CODES]

    def _options(self) -> PeerConfig:
        """Those of a peer that has run, because the plan lacks what only a failed disk remembers."""
        return next((one.options for one in self._began.values()), self._plan.peer)

    def _waits(self) -> list[str]:
        """Which peers keep this machine from being ready (MACHINE-3)."""
        tasks: Mapping[str, Task] = {"": self._entry} | {
            f"{path}: ": one for path, one in self._peers.items()
        }
        starting = [
            f"{label}{task.child.said.get('STATUS', 'starting')}"
            for label, task in tasks.items()
            if task.child is not None and not task.is_ready
        ]
        if not self._ready():
            return starting or [disk.message for disk in self._plan.disks if disk.problem] or ["starting"]
        self._first_ready_s = self._first_ready_s or time.monotonic()
        if self._started:
            return []
        if (starting or self._due) and time.monotonic() < self._first_ready_s + LATE_S:
            return starting or ["starting"]
        return []

    def _unapplied(self) -> list[str]:
        """The image's health check looks for the first word."""
        if self._applied and self._applying.child is None:
            return []
        return [f"--apply: {self._applying.problem or 'not done yet'}"]

    def _notice_of(self, disk: DiskPlan) -> DiskNotice:
        task = self._entry if disk.state == "new" else self._peers.get(disk.path, Task())
        if (
            disk.state == "member"
            and task.child
            and self._board.standing[self._began[disk.path].slot] == Standing.RESIGNED
        ):
            problem = _HANGS if self._board.hangs[self._began[disk.path].slot] else _RESIGNED[False]
            return DiskNotice(str(disk.path), "failed", disk.member, problem, _AFTER_GIVING_UP, disk.hardware)
        if disk.state == "failed":
            disk = disk._replace(problem=self._resigned.get(disk.path, disk.problem))
        problem = disk.problem or ("" if task.is_ready else task.problem)
        return DiskNotice(
            str(disk.path), disk.state, disk.member, problem, disk.remedy, disk.hardware, disk.shares
        )

    # --- the end

    def _close_ports(self) -> None:
        for one in self._sockets:
            one.shutdown(socket.SHUT_RDWR)  # also for a peer that hangs in its disk, and cannot be killed
            one.close()
        self._sockets = ()

    def stop(self) -> None:
        """Stop all children: peers in order, unless that takes too long."""
        drain_s = max((one.options.drain_s for one in self._began.values()), default=0.0)
        self._above.stopping(drain_s)
        for child in self._children:
            child.send(signal.SIGTERM)
        self._outlive(TICK_S / 2)
        self._close_ports()
        self._outlive(drain_s + STOP_S)
        for child in self._children:
            log.error("process %d has not stopped in time, and is killed", child.pid)
            child.send(signal.SIGKILL)
        self._outlive(TICK_S)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)  # Python restores their default action as it ends

    def _outlive(self, within_s: float) -> None:
        until_s = time.monotonic() + within_s
        while any(self._children) and (left_s := until_s - time.monotonic()) > 0:
            self._children.wait(min(left_s, TICK_S))
            self._above.report()


def _hangs(peer: Child) -> bool:
    """Whether it is stuck in its disk while it starts, stops or is silent. One that serves resigns by itself."""
    serves = peer.said.get("SERVING") and peer.silent_s < WATCHDOG_S * 0.75
    return not serves and peer.blocked_s(time.monotonic()) > HANGS_S


def _check(plan: MachinePlan) -> None:
    """Raise what would keep every peer from starting, or a new one from taking its port (MACHINE-2)."""
    preflight.refuse_options(plan.peer)
    tls_options.check(plan.peer)
    for port in (plan.peer.s3_port, plan.peer.api_port):
        listen(plan.peer.host, port).close()
    new = _peers_of(plan, "new")
    for peer in new:
        masterkeys.check(peer)
        preflight.try_ports(peer, for_clients=False)
    if new and not _peers_of(plan, "member"):
        enrollment.cluster_keys(plan.machine, new, ())
        if (
            plan.may_bootstrap
            and not plan.machine.join
            and (why := code_problem(new[0], plan.machine.code, len(new)))
        ):
            raise invalid_argument(why)


def _peers_of(plan: MachinePlan, state: str) -> list[PeerConfig]:
    return [disk.peer for disk in plan.disks if disk.state == state and disk.peer is not None]


def _shortcut(options: PeerConfig, board: Board, host: str, port: int) -> str:
    """MACHINE-4. Not for a peer's own port: that is where the clone of a machine must find the original."""
    is_sibling = (
        host == options.advertised_host and port != options.peer_port and port in board.notice().ports
    )
    if is_sibling and is_wildcard(options.host):
        return "::1" if ":" in options.host else "127.0.0.1"
    return host


def _run(disk: DiskPlan, options: PeerConfig, plan: MachinePlan, shared: Shared, link: socket.socket) -> None:
    resolver.shortcut = partial(_shortcut, options, shared.board)
    disks.prepare(disk, plan)
    logging.getLogger().handlers.clear()  # the peer writes its log in a thread
    run_peer(options, shared, Supervisor({"WATCHDOG_USEC": str(int(WATCHDOG_S * 1e6))}, link=link))
