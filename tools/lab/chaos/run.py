"""One run: load, one fault after the other, healing after each, and at the end a verification of everything."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from peer.errors import AtollError
from peer.recovery.audit import audit
from tools.dev.layout import DevError
from tools.lab.chaos.ailments import NoAilment
from tools.lab.chaos.faults import FAULTS, Fault
from tools.lab.chaos.load import CODED_SIZES, SIZES, Load, availability, longest_outage_s
from tools.lab.chaos.machines import Machines, NoDisk, small_disk
from tools.lab.chaos.network import Network, NoNetwork
from tools.lab.chaos.watch import (
    Watch,
    await_whole,
    coding_is_done,
    moved_bytes,
    reasons,
    scrub,
    seconds_until,
)

CHUNK_BYTES, CODED_CHUNK_BYTES = 128 * 1024, 384 * 1024
HEAL_S = 120.0
CALM_S = 2.0
SLOW_S, GRACE_S = 2.0, 5.0
"""Once a fault has lasted for GRACE_S, requests that take longer than SLOW_S count as slow."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of a run. `hold_s`: how long a fault lasts. `kill_each`: at the end, read everything while each peer in
    turn is dead. `code`: as for `atoll ring set-code`."""

    peers: int = 3
    clients: int = 4
    keys: int = 60
    seconds: float = 60.0
    hold_s: float = 6.0
    seed: int = 1
    port: int = 7500
    faults: tuple[str, ...] = tuple(FAULTS)
    kill_each: bool = True
    code: str = ""
    options: tuple[str, ...] = ()
    """For every peer."""


@dataclass(slots=True)
class Struck:
    """One fault and its effect. `lacking_bytes`: what the disks lacked when the fault ended; `moved_bytes`: what peers
    fetched to heal it; `slow`: the number of slow requests."""

    fault: str
    peer: str
    began_s: float
    held_s: float
    healed_s: float | None = None
    lacking_bytes: int = 0
    moved_bytes: int = 0
    slow: int = 0


@dataclass(slots=True)
class ChaosResult:
    """The result of a run. `skipped` maps a fault to the reason why it was left out. `coded`: the chunks that are
    fragments at the end."""

    struck: list[Struck] = field(default_factory=list)
    skipped: dict[str, str] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    operations: int = 0
    availability: float = 0.0
    longest_outage_s: float = 0.0
    failures: dict[str, int] = field(default_factory=dict)
    verified: int = 0
    audits: int = 0
    status_ahead_s: float = 0.0
    code: str | None = None
    coded: int = 0

    @property
    def ok(self) -> bool:
        """Whether the run found no problems. Failed operations during faults, and skipped faults, are not problems."""
        return not self.problems


class Run:
    """One run in `directory`. `say` receives the progress, a line at a time."""

    def __init__(self, plan: Plan, directory: Path, say: Callable[[str], None]) -> None:
        """Seed the random choices from `plan.seed`. Nothing starts before `run`."""
        self._plan = plan
        self._directory = directory
        self._say = say
        self._chance = random.Random(f"chaos {plan.seed}")
        """Chooses peers and faults."""
        self._damage = random.Random(f"chaos damage {plan.seed}")
        """For the faults themselves. How much they draw depends on the stored data, which differ from run to run."""
        self.outcome = ChaosResult()

    def run(self) -> ChaosResult:
        """Start a cluster, run the faults under load, verify the objects and stop the cluster. Raises DevError if a
        peer does not start, at first or after a fault."""
        with self._machines() as machines:
            machines.start_all()
            self._say(f"{len(machines.peers)} peers serve")
            if self._plan.code:
                self._set_code(machines)
            load = Load(
                machines, self._plan.clients, self._plan.keys, CODED_SIZES if self._plan.code else SIZES
            )
            with Watch(machines) as watch:
                load.start()
                try:
                    self._strike_all(machines, load)
                finally:
                    load.stop()
                self._await_whole(machines, "at the end")
                self._verify(machines, load)
            outcome = self.outcome
            outcome.audits, outcome.status_ahead_s = watch.audits, round(watch.longest_s, 1)
            outcome.problems += watch.lies
            outcome.problems += load.wrong
            self._count(load)
        return self.outcome

    @contextmanager
    def _machines(self) -> Iterator[Machines]:
        """Yield the peers, not yet started, and kill them at the end. Sets up the network and the small disk if planned
        faults need them; where that fails, those faults are skipped."""
        plan = self._plan
        with ExitStack() as stack:
            network, small = None, {}
            if "drop" in plan.faults:
                try:
                    network = stack.enter_context(Network(plan.peers))
                except NoNetwork as why:
                    self._skip("drop", f"no network namespaces here: {why}")
            on_small = [name for name in plan.faults if FAULTS[name].small]
            if on_small:
                try:
                    small = {plan.peers - 1: stack.enter_context(small_disk(self._directory))}
                except NoDisk as why:
                    for name in on_small:
                        self._skip(name, f"no small file system here: {why}")
            chunk_bytes, options = (
                (CODED_CHUNK_BYTES, ["--scrub-rate", "1GiB"]) if plan.code else (CHUNK_BYTES, [])
            )
            machines = Machines(
                self._directory, plan.peers, plan.port, network, small, chunk_bytes, [*options, *plan.options]
            )
            try:
                yield machines
            finally:
                machines.close()

    def _set_code(self, machines: Machines) -> None:
        """Raises Invalid or Conflict if the cluster refuses the code."""
        self._await_whole(machines, "after the start")
        with machines.client() as client:
            self.outcome.code = client.set_code(self._plan.code)["outlook"]["after"]["code"]
        self._say(f"the code is {self.outcome.code or 'off'}")
        self._await_whole(machines, "after the code was set")

    def _skip(self, fault: str, why: str) -> None:
        """Record in the outcome, and announce, that the fault is left out."""
        self.outcome.skipped[fault] = why
        self._say(f"{fault} is left out: {why}")

    # --- faults

    def _strike_all(self, machines: Machines, load: Load) -> None:
        """Run each planned fault once, then random ones until the planned time is over. A fault that this machine does
        not allow is recorded as skipped."""
        time.sleep(CALM_S)
        skipped = self.outcome.skipped
        faults = [FAULTS[name] for name in self._plan.faults if name not in skipped]
        end_s = time.monotonic() + self._plan.seconds
        waiting = list(faults)
        while faults and (waiting or time.monotonic() < end_s):
            fault = waiting.pop(0) if waiting else self._chance.choice(faults)
            try:
                self._strike(machines, load, fault)
            except NoAilment as why:
                self._skip(fault.name, str(why))
                faults.remove(fault)

    def _strike(self, machines: Machines, load: Load, fault: Fault) -> None:
        """Begin one fault, hold it, end it, wait up to HEAL_S until the cluster has healed, and record the result. The
        fault hits a random peer, or the one with the small disk if it needs that. Raises NoAilment if this machine does
        not allow it."""
        peer = next(iter(machines.small)) if fault.small else self._chance.choice(machines.peers)
        name = machines.place(peer).name
        # A frozen or cut-off peer does not report its count during the fault, so that is read beforehand.
        before, pid = moved_bytes(machines), machines.pid(peer)
        began_s = time.monotonic()
        self._say(f"{fault.name}: {name} ({fault.what})")
        fault.begin(machines, peer, self._damage)
        time.sleep(self._plan.hold_s)
        before |= moved_bytes(machines)
        fault.end(machines, peer)
        ended_s = time.monotonic()
        if machines.pid(peer) != pid:  # a new process counts from 0
            before.pop(name, None)
        struck = Struck(fault.name, name, began_s, round(ended_s - began_s, 1))
        self.outcome.struck.append(struck)
        struck.lacking_bytes = audit(machines.directories).bytes
        scrub_s = self._scrub(machines, peer) if fault.hidden and self.outcome.code else 0.0
        healed_s = self._await_whole(machines, f"after {fault.name} of {name}")
        struck.healed_s = None if healed_s is None else round(scrub_s + healed_s, 1)
        after = moved_bytes(machines)
        struck.moved_bytes = sum(max(0, count - before.get(peer, 0)) for peer, count in after.items())
        struck.slow = sum(
            one.took_s > SLOW_S and began_s + GRACE_S < one.begun_s < ended_s for one in load.operations
        )
        if struck.healed_s is not None:
            self._say(f"  healed {struck.healed_s:.1f} s after its end")
        time.sleep(CALM_S)

    def _scrub(self, machines: Machines, peer: int) -> float:
        """No get reads parity while all peers live. Damage that stays there would add to the next fault, which a code with
        m = 1 does not survive. Returns the seconds it took."""
        if (took_s := scrub(machines, peer, HEAL_S)) is None:
            self.outcome.problems.append(f"{machines.place(peer).name} is not scrubbed after {HEAL_S:g} s")
        return took_s or 0.0

    def _await_whole(self, machines: Machines, when: str) -> float | None:
        """Seconds until the cluster reports that it is healthy and every object has all its copies. After HEAL_S adds a
        problem, with `when` and the cluster's reasons, and returns None."""
        healed_s = await_whole(machines, HEAL_S)
        if healed_s is None:
            self.outcome.problems.append(f"not healed {HEAL_S:g} s {when}: {reasons(machines)}")
        return healed_s

    # --- the end

    def _verify(self, machines: Machines, load: Load) -> None:
        """Read every object through every peer, audit the disks, then, with `kill_each`, read everything while each
        peer in turn is dead. Findings go into `outcome`, unexpected content into `load.wrong`. Raises DevError if a
        killed peer does not start again."""
        outcome = self.outcome
        for peer in machines.peers:
            outcome.verified += self._read_all(load, [peer], f"through {machines.place(peer).name}")
        well = self._await_whole(machines, "after everything was read") is not None
        self._audit(machines, well)
        for peer in machines.peers if self._plan.kill_each else ():
            others = [other for other in machines.peers if other != peer]
            machines.kill(peer)
            outcome.verified += self._read_all(load, others, f"while {machines.place(peer).name} is dead")
            machines.start(peer)
            machines.wait_ready(peer)
            self._await_whole(machines, "after the last start")

    def _audit(self, machines: Machines, well: bool) -> None:
        """Hash every copy and fragment. `well`: status reports health. With a code, every large chunk must get coded."""
        outcome = self.outcome
        done = not outcome.code or seconds_until(lambda: coding_is_done(machines), HEAL_S) is not None
        found = audit(machines.directories, deep=True)
        outcome.coded = found.coded
        if found.lacking and well:
            what = "copies or fragments" if outcome.code else "copies"
            outcome.problems.append(
                f"{len(found.lacking)} {what} are missing on the disks, but status reports health"
            )
        if not done:
            outcome.problems.append(f"coding is not done {HEAL_S:g} s after the load has ended")
        elif found.uncoded:
            outcome.problems.append(
                f"{found.uncoded} chunks are still copies, but status reports that all are coded"
            )

    def _read_all(self, load: Load, peers: Sequence[int], how: str) -> int:
        """Read and check every key with a client for these peers (see `Machines.client`). Returns the number of keys,
        deleted ones included. If a read fails, adds a problem and returns 0. `how` describes the situation in
        messages."""
        self._say(f"reading every object {how}")
        try:
            return load.verify(*peers)
        except AtollError as error:
            self.outcome.problems.append(f"not every object can be read {how}: {error}")
            return 0

    def _count(self, load: Load) -> None:
        """Add the statistics of the clients' operations to the outcome."""
        outcome, operations = self.outcome, load.operations
        outcome.operations = len(operations)
        outcome.availability = availability(operations)
        outcome.longest_outage_s = round(longest_outage_s(operations), 2)
        for one in operations:
            if one.failure:
                word = one.failure.partition(":")[0]
                outcome.failures[word] = outcome.failures.get(word, 0) + 1


__all__ = ["ChaosResult", "DevError", "Plan", "Run", "Struck"]
