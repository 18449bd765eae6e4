"""The main process of `atoll serve`. It runs one peer process for each disk of a machine, and restarts those that end.

Its loop asks the `Planner` what to do with each directory. It starts a peer for each disk that is a cluster member, and one
child that enrolls all new disks. The peers share the two ports for clients, and a *board*: shared memory with a slot for
each peer, on which the supervisor also posts the state of the disks.

The supervisor decides nothing about the ring, and all its knowledge comes from the disks, so it loses nothing if it is
killed. It touches neither disks nor network, because either may hang.

MACHINE-1  A peer starts only after a new scan of its directory, so never on the mount point of a disk that has vanished.
MACHINE-2  At the start nothing is written until options, directories and ports have passed their checks.
MACHINE-3  A starting machine is ready only when the file of `--apply` is applied, and each of its peers is ready,
    has ended, or is LATE_S behind the first. So if each machine restarts only when the previous one is ready, the cluster
    never lacks a majority.
MACHINE-4  With a wildcard `--host` the peers call each other at loopback, so they need neither an address nor a name server.
"""

import gc
import logging
import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import uvloop

from atoll.base.addresses import address_text
from atoll.errors import AtollError, StartupError, invalid_argument
from peer.base import logs
from peer.base.machine import SLOTS, Board, DiskNotice, Notice, Shared, Standing, inboxes, listen
from peer.base.reports.disk_fault import DATABASE_IS_OLDER, DiskFault
from peer.base.reports.node_status import DISK_CODES
from peer.network.rpc import resolver
from peer.runtime import masterkeys, preflight, tls_options
from peer.runtime.advertise import readdressed
from peer.runtime.machine import disks, enrollment, network_identity
from peer.runtime.machine.address import AdvertisedAddress
from peer.runtime.machine.children import Child, Children, Task
from peer.runtime.machine.disk_scan import SCAN_TIMEOUT_S
from peer.runtime.machine.disks import DiskPlan, DiskScan, MachinePlan
from peer.runtime.machine.first_epoch import code_problem
from peer.runtime.machine.outage import Outage
from peer.runtime.machine.planner import Planner
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.machine.zone import default_machine_name
from peer.runtime.notify import Supervisor as ParentLink
from peer.runtime.rejoin import ADMITTED, NOT_ADMITTED
from peer.runtime.run import run_peer
from peer.runtime.settings import PeerConfig, is_wildcard
from peer.runtime.twin import HANGS_S
from peer.storage.durable import EXIT_IO_ERROR

log = logging.getLogger("atoll.serve")

TICK_S = 1.0
JOB_TIMEOUT_S = 120.0
LATE_S = 60.0
"""How long a starting machine waits for its other peers, once the first is ready."""
WATCHDOG_S = 60.0
STOP_S = 15.0
"""The time that a peer gets to stop, in addition to `--drain`."""

# A peer *resigns* when its disk is read-only or hangs: it marks that on the board, and ends if it can.
_HANGS = "it hangs, so Atoll has stopped using it"
_HUNG = "it hung, so Atoll has stopped using it"
_BECAME_READ_ONLY = "it became read-only, so Atoll has stopped using it"
_RESIGNED_REMEDY = (
    "Read the kernel's log (`dmesg`), then mount the disk again, or an empty one in its place. If it cannot be"
    " unmounted because it still hangs, restart the machine."
)


class Stopped(Exception):
    """A signal has asked the machine to stop."""


def serve(
    machine: MachineConfig,
    reread: Callable[[], tuple[Path, ...]],
    apply: Callable[[PeerConfig], str] | None = None,
) -> int:
    """Run the machine until SIGTERM or SIGINT, or until none of its disks is left. Return the exit code.

    `reread` returns the current list of directories, at SIGHUP. `apply` applies the file of `--apply` through a peer that
    is ready, at the start and at SIGHUP. Both run as jobs.
    """
    os.umask(0o077)
    log_level, log_format = machine.given.get("log_level", "info"), machine.given.get("log_format", "auto")
    logs.PEER.has_siblings = True
    logs.set_up(log_level, log_format, sys.stderr)  # without a thread, because this process forks
    gc.collect()
    gc.freeze()  # a collection would write to the memory that the peers share
    supervisor = MachineSupervisor(machine, reread, apply)
    try:
        return supervisor.run()
    except Stopped:
        return 0
    finally:
        supervisor.stop()


class Launch(NamedTuple):
    options: PeerConfig
    scan: DiskScan | None
    slot: int


class MachineSupervisor:
    """Holds the latest plan for the disks, and the children that carry it out.

    Children report their status by the keys of systemd's notify protocol.
    """

    _planner: Planner

    def __init__(
        self,
        config: MachineConfig,
        reread: Callable[[], tuple[Path, ...]],
        apply: Callable[[PeerConfig], str] | None,
    ) -> None:
        self._config, self._reread, self._apply = config, reread, apply
        self._children = Children()
        self._board = Board()
        self._inboxes = inboxes()
        self._outage = Outage(self._children)
        self._systemd = ParentLink()
        os.environ.pop("NOTIFY_SOCKET", None)  # only this process reports to systemd
        self._had_terminal = sys.stderr.isatty()
        self._client_sockets: tuple[socket.socket, ...] = ()
        self._address: AdvertisedAddress | None = None
        self._peers: dict[Path, Task] = {}
        self._launches: dict[Path, Launch] = {}
        self._resignations: dict[Path, bool] = {}
        """For each path whose last peer resigned: True if the disk hung, False if it became read-only."""
        self._returned: set[Path] = set()
        """The paths whose last peer ended just after it was admitted under a new id."""
        self._enrollment, self._apply_task = Task(), Task()
        self._serving: set[Child] = set()
        self._enrolling: list[Path] = []
        self._unlisted: list[Path] = []
        """Paths that were in use when a reload removed them from the list."""
        self._is_apply_due = apply is not None
        self._is_applied = apply is None
        self._notice = Notice(("starting", *self._wait_reasons_of_apply()), ())
        self._board.post(self._notice)
        self._first_ready_s: float | None = None  # when the first peer became ready
        self._is_ready = self._needs_reload = self._needs_replan = False
        self._last_wait_s = time.monotonic()

    def run(self) -> int:
        identity = self._run_job(
            partial(network_identity.find_identity, self._config), "finding this machine's address"
        )
        self._planner = Planner(self._config, identity, self._children, self._wait_for_jobs)
        self._run_job(partial(_check_before_start, self._plan), "checking the options")
        self._carry_out_plan()
        while True:
            self._wait()
            if (exit_code := self._handle_children()) is not None:
                # Alert only if a peer has served. Otherwise a start that keeps failing would send a message each time.
                if self._first_ready_s is not None and (problems := self._problems_to_alert()):
                    self._wait_for_jobs(
                        [self._outage.send_final_alert(self._alert_options(), problems)], JOB_TIMEOUT_S
                    )
                return exit_code
            self._outage.follow(
                self._alert_options(), self._problems_to_alert(), serving=bool(self._ready_peers())
            )
            self._follow_address()
            if self._needs_reload:
                self._reload()
            elif (paths := self._wanted_paths()) != self._plan.machine.paths or self._needs_replan:
                self._replan(replace(self._plan.machine, paths=paths))

    @property
    def _plan(self) -> MachinePlan:
        return self._planner.plan

    # --- waiting

    def _wait(self) -> None:
        """Wait for one tick at most, and report to systemd. Raises Stopped."""
        signals = self._children.wait(TICK_S if not self._needs_replan else 0.05)
        if signal.SIGHUP in signals and self._had_terminal and not sys.stderr.isatty():
            raise Stopped  # the terminal was closed
        if signals & {signal.SIGTERM, signal.SIGINT}:
            raise Stopped
        self._needs_reload |= signal.SIGHUP in signals
        previous_s, self._last_wait_s = self._last_wait_s, time.monotonic()
        for child in self._children:  # one tick at most, so that a pause of the whole machine does not count
            child.silent_s += min(self._last_wait_s - previous_s, TICK_S)
        self._systemd.report()

    def _run_job(self, work: Callable[[], Any], description: str) -> Any:
        """Run `work` in a child. Return its result, or raise its error."""
        child = self._children.job(work)
        self._wait_for_jobs([child], JOB_TIMEOUT_S)
        if child.code is None:
            child.send_signal(signal.SIGKILL)
            raise StartupError(
                f"{description} did not end within {JOB_TIMEOUT_S:g} s; check disks and name service"
            )
        if failure := child.failure():
            raise failure
        return child.value

    def _wait_for_jobs(self, jobs: Sequence[Child], timeout_s: float = SCAN_TIMEOUT_S) -> None:
        deadline_s = time.monotonic() + timeout_s
        while any(job.code is None for job in jobs) and time.monotonic() < deadline_s:
            self._wait()

    # --- planning and starting

    def _replan(self, config: MachineConfig) -> None:
        self._needs_replan = False
        starting = [path for path in self._running_paths() if not self._peers[path].is_ready]
        self._planner.replan(config, self._running_paths(), [*self._enrolling, *starting])
        self._carry_out_plan()

    def _wanted_paths(self) -> tuple[Path, ...]:
        """Return the planned paths. One that the operator has unlisted stays among them until its peer has left the ring."""
        return tuple(
            disk.path for disk in self._plan.disks if disk.state != "left" or disk.path not in self._unlisted
        )

    def _running_paths(self) -> list[Path]:
        return [path for path, peer in self._peers.items() if peer.child is not None]

    def _ready_peers(self) -> list[PeerConfig]:
        return [self._launches[path].options for path, peer in self._peers.items() if _is_ready_member(peer)]

    def _reload(self) -> None:
        """Handle SIGHUP: reread certificates, the list of directories and the file of `--apply`, and end all pauses."""
        self._needs_reload = False
        log.info("SIGHUP: looking at the disks again")
        for task in self._peers.values():
            if task.child is not None:
                task.child.send_signal(signal.SIGHUP)
        for task in (*self._peers.values(), self._enrollment, self._apply_task):
            task.end_pause(at_once=True)
        self._is_apply_due = self._apply is not None
        try:
            paths = self._run_job(self._reread, "reading the list of directories")
            unlisted = [path for path in (*self._running_paths(), *self._enrolling) if path not in paths]
            self._replan(replace(self._config, paths=(*paths, *unlisted)))
        except AtollError as error:
            log.error("%s; the list of directories stays as it was", error)
            self._needs_replan = True
            return
        self._unlisted = unlisted
        for path in unlisted:
            log.warning("%s is served until the next start; `atoll node remove` moves its data away", path)

    def _carry_out_plan(self) -> None:
        plan = self._plan
        self._planner.log_new_warnings()
        self._planner.update_disk_files()
        if self._address is None or self._address.configured != plan.peer.advertised_host:
            identity, scans = self._planner.identity, list(filter(None, self._planner.scans.values()))
            # The operator names the machine's address by listing it in `--join`, or with `--advertise`.
            is_named = identity.listed or "advertise" in self._config.given
            guessed = not is_named and identity.advertise == plan.peer.advertise
            self._address = AdvertisedAddress(plan.peer, scans, guessed=guessed)
        for disk in plan.disks:
            if disk.state == "member" and self._peers.setdefault(disk.path, Task()).may_start:
                self._start_peer(disk)
        new_disks = [disk for disk in plan.disks if disk.state == "new"]
        if new_disks and self._enrollment.may_start:
            self._enrolling = [disk.path for disk in new_disks]
            self._enrollment.start(self._children.fork(partial(self._enroll_in_child, new_disks)))

    def _start_peer(self, disk: DiskPlan) -> None:
        assert disk.peer is not None
        options = self._with_current_address(disk.peer)
        slot = min({*range(SLOTS)} - {self._launches[path].slot for path in self._running_paths()})
        self._resignations.pop(disk.path, None)
        self._launches[disk.path] = Launch(options, self._planner.scans[disk.path], slot)
        if not self._client_sockets:
            self._client_sockets = (
                listen(options.host, options.s3_port),
                listen(options.host, options.api_port),
            )
        s3, api = self._client_sockets
        disk_count, zone = len(self._plan.disks), self._plan.peer.zone
        shared = Shared(
            s3, api, self._board, slot, self._inboxes, disk_count, zone, disk.path in self._returned
        )
        self._returned.discard(disk.path)
        self._peers[disk.path].start(
            self._children.fork(partial(_run_peer_in_child, disk, options, self._plan, shared))
        )

    def _enroll_in_child(self, new_disks: Sequence[DiskPlan], link: socket.socket) -> None:
        for inherited in self._client_sockets:
            inherited.close()
        for disk in new_disks:
            disks.prepare(disk, self._plan)
        parent = ParentLink({}, link=link)

        def report(text: str) -> None:
            log.info("%s", text)
            parent.set_peer(waits_for=lambda: [text])
            parent.report()

        options = [self._with_current_address(disk.peer) for disk in new_disks if disk.peer is not None]
        members = list(map(self._with_current_address, _peers_in_state(self._plan, "member")))
        resolver.shortcut = partial(_shortcut, options[0], self._board)
        uvloop.run(
            enrollment.enroll(
                self._plan.machine,
                options,
                members,
                self._plan.may_bootstrap,
                report,
                self._plan.mount_warning,
            )
        )

    # --- changes of the machine's address

    def _with_current_address(self, options: PeerConfig) -> PeerConfig:
        assert self._address is not None
        uses_machine_address = options.advertise == self._address.configured
        return readdressed(options, self._address.current) if uses_machine_address else options

    def _follow_address(self) -> None:
        """Stop the peers that advertise an old address. They start again with the new one, and a certificate for it."""
        assert self._address is not None
        self._address.poll(
            time.monotonic(), self._client_sockets[0].getsockname()[0] if self._client_sockets else ""
        )
        for path, peer in self._peers.items():
            child, options = peer.child, self._launches[path].options
            # Before its first report, the signal would kill a peer instead of stopping it cleanly.
            if child is None or not child.reported or "STOPPING" in child.reported:
                continue
            if self._with_current_address(options).advertised_host != options.advertised_host:
                child.send_signal(signal.SIGTERM)

    # --- reacting to the children

    def _handle_children(self) -> int | None:
        """React to children that have reported, hung or ended. Return an exit code if no disk is left."""
        last_ended = self._check_peers()
        self._check_enrollment()
        for task in (*self._peers.values(), self._enrollment):
            self._needs_replan |= task.end_pause(at_once=False)
        serving = {child for child in self._children if child.reported.get("SERVING")}
        if serving - self._serving:  # a peer may get a new member id while it starts, so scan its disk again
            self._needs_replan = True
        self._serving = serving
        self._needs_replan |= self._planner.poll_unserved()
        self._advance_apply()
        if self._ready_peers():
            self._first_ready_s = self._first_ready_s or time.monotonic()
        self._publish_status()
        if not self._may_serve():
            self._close_ports()  # so that clients go to another machine, rather than wait here
        if self._running_paths() or self._enrollment.child is not None:
            return None
        return self._exit_code(last_ended)

    def _check_peers(self) -> Child | None:
        """Handle the peers that have ended, and kill those that hang. Return the last one that has ended."""
        last_ended = None
        for path, peer in self._peers.items():
            if (child := peer.pop_ended_child()) is not None:
                self._on_peer_ended(path, peer, child)
                last_ended = child
            elif peer.child is not None and _is_stuck_in_disk(peer.child):
                self._kill_stuck_peer(path, peer.child)
            elif peer.child is not None and peer.is_ready and peer.child.silent_s > WATCHDOG_S:
                log.error("the peer of %s has not answered for %g s, and is killed", path, WATCHDOG_S)
                peer.child.silent_s = 0.0
                peer.child.send_signal(signal.SIGKILL)
        return last_ended

    def _check_enrollment(self) -> None:
        if (child := self._enrollment.pop_ended_child()) is None:
            return
        self._enrolling, self._needs_replan = [], True
        if failure := child.failure():
            if not self._peers:
                raise failure
            self._enrollment.pause()
            log.error("%s; the new disks try again in %g s", failure, self._enrollment.pause_s)

    def _has_resigned(self, path: Path) -> bool:
        return self._board.standing[self._launches[path].slot] == Standing.RESIGNED

    def _kill_stuck_peer(self, path: Path, child: Child) -> None:
        """Kill a peer whose disk hangs. It ends only when the disk answers, and is then started again."""
        if not self._has_resigned(path):
            log.error("%s: %s. %s", path, _HANGS, _RESIGNED_REMEDY)
            child.send_signal(signal.SIGKILL)
            self._board.resign(self._launches[path].slot, hangs=True)

    def _on_peer_ended(self, path: Path, peer: Task, child: Child) -> None:
        _, scan, slot = self._launches[path]
        if self._has_resigned(path):
            self._resignations[path] = bool(self._board.hangs[slot])
        self._board.release(slot)
        if _status_of(child) == ADMITTED:
            self._returned.add(path)
        if child.code == EXIT_IO_ERROR and scan is not None:
            self._planner.failed[path] = scan
        # A peer that ends at once always gets a pause. Otherwise it would restart in a tight loop.
        ended_at_once = time.monotonic() - peer.started_s <= TICK_S
        if child.code in (0, EXIT_IO_ERROR) and not ended_at_once:
            self._needs_replan = True  # no pause: the next plan decides whether it starts again
            return
        peer.pause()
        problem = peer.problem or "its peer ended"
        unless = ", unless no disk of this machine can start" if self._first_ready_s is None else ""
        log.error("%s: %s; it starts again in %g s%s", path, problem, peer.pause_s, unless)

    def _exit_code(self, last_ended: Child | None) -> int | None:
        """Call this while no peer runs. Return None if one may start again."""
        failure = (
            last_ended.failure() if last_ended is not None and last_ended.code != EXIT_IO_ERROR else None
        )
        if failure is not None and self._first_ready_s is None:
            raise failure  # no peer was ever ready, so the options are wrong
        states = {disk.state for disk in self._plan.disks}
        if self._needs_replan or any(self._children) or not states <= {"failed", "left"}:
            return None
        log.warning("no disk of this machine is left to serve")
        return EXIT_IO_ERROR if "failed" in states else 0

    def _advance_apply(self) -> None:
        """Start the job for `--apply` once a peer is ready, and retry it after a failure."""
        task = self._apply_task
        if (child := task.pop_ended_child()) is not None and not task.problem:
            self._is_applied = True
            task.problem = child.value or ""  # status reports it, but the machine becomes ready
        if child is not None and task.problem:
            self._is_apply_due = True
            task.pause()
            log.error("--apply: %s; it is tried again in %g s", task.problem, task.pause_s)
        task.end_pause(at_once=False)
        ready = self._ready_peers()
        if (apply := self._apply) is not None and ready and self._is_apply_due and task.may_start:
            self._is_apply_due = False
            task.start(self._children.job(partial(apply, ready[0])))

    # --- reporting

    def _publish_status(self) -> None:
        """Report to the peers and to systemd what the machine is waiting for, and the state of its disks."""
        wait_reasons = self._wait_reasons_of_peers() + (
            [] if self._is_ready else self._wait_reasons_of_apply()
        )
        ready = self._ready_peers()
        serving = ""
        if ready:
            address = address_text(ready[0].advertised_host, ready[0].api_port)
            serving = f"serving {len(ready)} of {len(self._plan.disks)} disks at {address}"
        if not (wait_reasons or self._is_ready):
            self._is_ready = True
            log.info("ready: %s", serving)
        disk_notices = tuple(map(self._disk_notice, self._disks()))
        absent = tuple(disk.member for disk in self._plan.disks if disk.absent)
        default_name = default_machine_name(self._config, self._planner.identity)
        name, is_name_given = self._plan.peer.zone, bool(self._config.given.get("zone"))
        notice = Notice(
            waits=() if self._is_ready else tuple(wait_reasons),
            disks=disk_notices,
            absent=absent,
            machine=(name, default_name, is_name_given),
            ports=tuple(peer.peer_port for peer in _peers_in_state(self._plan, "member")),
            unused=self._planner.unused_databases(),
            unapplied=tuple(self._apply_task.problem.splitlines()) if self._is_ready else (),
        )
        if notice != self._notice:
            self._board.post(notice)
            self._notice = notice
        self._systemd.set_peer(waits_for=lambda: wait_reasons, serving=serving)
        self._systemd.report(ping=False)

    def _problems_to_alert(self) -> list[str]:
        """Return the problems of the disks, but only if no peer here or on another machine can send the alert."""
        # Before they ended, the peers noted on the board whether another machine can send alerts.
        other_machines_alert = bool(self._board.others_alert[0])
        if other_machines_alert or self._may_serve():
            return []
        unusable = [disk.message for disk in self._disks() if disk.state in DISK_CODES]
        statuses = ((path, _status_of(peer.child)) for path, peer in self._peers.items())
        return unusable + [
            f"{path}: {status}" for path, status in statuses if status.startswith(NOT_ADMITTED)
        ]

    def _may_serve(self) -> bool:
        """Whether any peer runs, apart from those that only wait because their database is old or lost."""
        statuses = (_status_of(self._peers[path].child) for path in self._running_paths())
        return not all(status.startswith((DATABASE_IS_OLDER, NOT_ADMITTED)) for status in statuses)

    def _has_older_database(self, path: Path) -> bool:
        return _status_of(self._peers.get(path, Task()).child).startswith(DATABASE_IS_OLDER)

    def _disks(self) -> list[DiskPlan]:
        """The planned disks, with the problem that only a disk's peer can find."""
        return [
            disk.with_older_database() if self._has_older_database(disk.path) else disk
            for disk in self._plan.disks
        ]

    def _alert_options(self) -> PeerConfig:
        """Prefer those of a peer that has run: the plan lacks options that only a failed disk remembers."""
        return next((launch.options for launch in self._launches.values()), self._plan.peer)

    def _wait_reasons_of_peers(self) -> list[str]:
        """Return the status of each peer that keeps this machine from being ready (MACHINE-3)."""
        tasks: Mapping[str, Task] = {"": self._enrollment} | {
            f"{path}: ": peer for path, peer in self._peers.items()
        }
        starting = [
            f"{label}{task.child.reported.get('STATUS', 'starting')}"
            for label, task in tasks.items()
            if task.child is not None and not _is_ready_member(task)
        ]
        if self._first_ready_s is None or not self._ready_peers():
            return starting or [disk.message for disk in self._plan.disks if disk.problem] or ["starting"]
        if self._is_ready:
            return []
        if (starting or self._needs_replan) and time.monotonic() < self._first_ready_s + LATE_S:
            return starting or ["starting"]
        return []

    def _wait_reasons_of_apply(self) -> list[str]:
        if self._is_applied:
            return []
        # The container image's health check depends on this prefix.
        return [f"--apply: {self._apply_task.problem or 'not done yet'}"]

    def _disk_notice(self, disk: DiskPlan) -> DiskNotice:
        task = self._enrollment if disk.state == "new" else self._peers.get(disk.path, Task())
        if disk.state == "member" and task.child and self._has_resigned(disk.path):
            # Its process has not ended yet, so the plan does not know of the failure.
            hangs = bool(self._board.hangs[self._launches[disk.path].slot])
            problem = _HANGS if hangs else _BECAME_READ_ONLY
            fault: DiskFault = {"broken": True, "hangs": hangs, "readable": not hangs}
            return DiskNotice(
                str(disk.path), "failed", disk.member, problem, _RESIGNED_REMEDY, disk.hardware, fault=fault
            )
        if disk.state == "failed" and (hung := self._resignations.get(disk.path)) is not None:
            disk = disk._replace(
                problem=_HUNG if hung else _BECAME_READ_ONLY, fault=disk.fault | {"readable": not hung}
            )
        problem = disk.problem or ("" if task.is_ready else task.problem)
        if problem and not disk.problem:
            disk = disk._replace(fault=disk.fault | {"no_room": task.lacked_room})
        return DiskNotice(
            str(disk.path),
            disk.state,
            disk.member,
            problem,
            disk.remedy,
            disk.hardware,
            disk.shares,
            disk.fault,
        )

    # --- stopping

    def _close_ports(self) -> None:
        for listener in self._client_sockets:
            # A shutdown also closes the port for a peer that is stuck and cannot be killed.
            with suppress(OSError):  # a peer has done it
                listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        self._client_sockets = ()

    def stop(self) -> None:
        """Ask all children to stop, and kill those that take too long."""
        drain_s = max((launch.options.drain_s for launch in self._launches.values()), default=0.0)
        self._board.stop_notice.give(time.monotonic(), drain_s)
        self._systemd.stopping(drain_s)
        for child in self._children:
            child.send_signal(signal.SIGTERM)
        self._wait_for_all_children(self._board.stop_notice.left_s(time.monotonic()) + 2 * TICK_S)
        self._close_ports()  # in case no peer could (STOP-2)
        self._wait_for_all_children(drain_s + STOP_S)
        for child in self._children:
            log.error("process %d has not stopped in time, and is killed", child.pid)
            child.send_signal(signal.SIGKILL)
        self._wait_for_all_children(TICK_S)
        # As Python exits it removes its handlers, so a late signal would kill the process and change its exit code.
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)

    def _wait_for_all_children(self, timeout_s: float) -> None:
        deadline_s = time.monotonic() + timeout_s
        while any(self._children) and (left_s := deadline_s - time.monotonic()) > 0:
            self._children.wait(min(left_s, TICK_S))
            for path, peer in self._peers.items():
                if peer.pop_ended_child():  # if it has crashed, its siblings would wait for it
                    self._board.release(self._launches[path].slot)
            self._systemd.report()


def _status_of(peer: Child | None) -> str:
    return "" if peer is None else peer.reported.get("STATUS", "")


def _is_ready_member(peer: Task) -> bool:
    """A peer reports READY only once, and may have lost its place in the ring since."""
    return peer.is_ready and not _status_of(peer.child).startswith(NOT_ADMITTED)


def _is_stuck_in_disk(peer: Child) -> bool:
    """Whether a peer is blocked by its disk and cannot react. A peer that is serving notices a hanging disk by itself."""
    # Decide before the watchdog does, which would kill a silent peer without blaming its disk.
    is_serving = peer.reported.get("SERVING") and peer.silent_s < WATCHDOG_S * 0.75
    return not is_serving and peer.blocked_s(time.monotonic()) > HANGS_S


def _check_before_start(plan: MachinePlan) -> None:
    """Raise if something would keep every peer from starting, or a new one from opening its port (MACHINE-2)."""
    preflight.refuse_options(plan.peer)
    tls_options.check(plan.peer)
    for port in (plan.peer.s3_port, plan.peer.api_port):
        listen(plan.peer.host, port).close()
    new = _peers_in_state(plan, "new")
    for peer in new:
        masterkeys.check(peer)
        preflight.try_ports(peer, for_clients=False)
    if new and not _peers_in_state(plan, "member"):
        enrollment.cluster_keys(plan.machine, new, ())
        if (
            plan.may_bootstrap
            and not plan.machine.join
            and (problem := code_problem(new[0], plan.machine.code, len(new)))
        ):
            raise invalid_argument(problem)


def _peers_in_state(plan: MachinePlan, state: str) -> list[PeerConfig]:
    return [disk.peer for disk in plan.disks if disk.state == state and disk.peer is not None]


def _shortcut(options: PeerConfig, board: Board, host: str, port: int) -> str:
    """Return the host to dial, which is loopback for another peer of this machine (MACHINE-4).

    A peer's own port is not redirected. If this machine was copied from another one, a call to that address must reach
    the original, so that the duplicate is noticed.
    """
    is_sibling = (
        host == options.advertised_host and port != options.peer_port and port in board.notice().ports
    )
    if is_sibling and is_wildcard(options.host):
        return "::1" if ":" in options.host else "127.0.0.1"
    return host


def _run_peer_in_child(
    disk: DiskPlan, options: PeerConfig, plan: MachinePlan, shared: Shared, link: socket.socket
) -> None:
    resolver.shortcut = partial(_shortcut, options, shared.board)
    disks.prepare(disk, plan)
    logging.getLogger().handlers.clear()  # the peer sets up its own log, with a thread
    run_peer(options, shared, ParentLink({"WATCHDOG_USEC": str(int(WATCHDOG_S * 1e6))}, link=link))
