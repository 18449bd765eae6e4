"""One run: load, one fault after the other, healing after each, and at the end a verification and a restore."""

import asyncio
import random
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path

from atoll.errors import AtollError
from peer.runtime.recovery.audit import audit
from tools.dev.layout import DevError
from tools.lab.chaos.ailments import NotAllowed, small_disk
from tools.lab.chaos.backup import Backup, survey
from tools.lab.chaos.faults import FAULTS, Fault
from tools.lab.chaos.load import STEADY, Load, availability, failures, longest_outage_s
from tools.lab.chaos.machines import Machines
from tools.lab.chaos.memory import WARM_S, WITNESS, Memory
from tools.lab.chaos.network import Network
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
CODED = replace(STEADY, sizes=(300, 40_000, 262_145, 300_001, 393_216, 500_000, 1_100_000))
"""For CODED_CHUNK_BYTES: nine tenths of these bytes become fragments, with and without padding."""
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

    @property
    def judges_memory(self) -> bool:
        return self.seconds >= 2 * WARM_S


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
    fragments at the end. `restored`: the versions that a restore brought back unchanged. `memory`: see `Memory.medians`."""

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
    restored: int = 0
    memory: dict[str, tuple[int, int]] = field(default_factory=dict)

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
        """Start a cluster, run the faults under load, verify the objects, stop the cluster and restore its backup. Raises
        DevError if a peer does not start, at first or after a fault."""
        plan, outcome, backup = self._plan, self.outcome, Backup(self._directory)
        with self._machines() as machines:
            self._say(f"{plan.peers} peers serve")
            self._await_whole(machines, "after the start")
            if plan.code:
                self._set_code(machines)
            backup.add(machines)
            load = Load(machines.async_client, CODED if plan.code else STEADY, plan.clients, plan.keys)
            with Watch(machines) as watch:
                with load, self._judging_memory(machines) if plan.judges_memory else nullcontext():
                    self._strike_all(machines, load)
                self._await_whole(machines, "at the end")
                self._verify(machines, load)
            outcome.audits, outcome.status_ahead_s = watch.audits, round(watch.longest_s, 1)
            outcome.problems += watch.lies
            self._say("waiting for the backup")
            stored = None
            with self._reporting("the backup is not complete"):
                backup.complete(machines)
                stored = survey(machines)
        if stored is not None:
            with self._reporting("the restore has failed"):
                self._restore(backup, stored, load)
        outcome.problems += load.wrong
        self._count(load)
        return outcome

    @contextmanager
    def _machines(self) -> Iterator[Machines]:
        """Run the peers. Sets up the network and the small disk if planned faults need them; where that fails, those faults
        are skipped."""
        plan = self._plan
        with ExitStack() as stack:
            network = small = None
            if "drop" in plan.faults:
                try:
                    network = stack.enter_context(Network(plan.peers))
                except NotAllowed as why:
                    self._skip("drop", f"no network namespaces here: {why}")
            if on_small := [name for name in plan.faults if FAULTS[name].small]:
                try:
                    small = stack.enter_context(small_disk(self._directory))
                except NotAllowed as why:
                    for name in on_small:
                        self._skip(name, f"no small file system here: {why}")
            chunk_bytes = CODED_CHUNK_BYTES if plan.code else CHUNK_BYTES
            options = (*(("--scrub-rate", "1GiB") if plan.code else ()), *plan.options)
            with Machines(
                self._directory,
                plan.peers,
                plan.port,
                chunk_bytes,
                network=network,
                small=small,
                options=options,
                encrypts=True,
            ) as machines:
                yield machines

    @contextmanager
    def _judging_memory(self, machines: Machines) -> Iterator[None]:
        with Memory(machines) as memory:
            yield
        self.outcome.memory = memory.medians()
        self.outcome.problems += memory.problems()

    @contextmanager
    def _reporting(self, problem: str) -> Iterator[None]:
        """Turn an error of the block into a problem of the run."""
        try:
            yield
        except (AtollError, DevError) as error:
            self.outcome.problems.append(f"{problem}: {error}")

    def _set_code(self, machines: Machines) -> None:
        """Raises Invalid or Conflict if the cluster refuses the code."""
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
            except NotAllowed as why:
                self._skip(fault.name, str(why))
                faults.remove(fault)

    def _strike(self, machines: Machines, load: Load, fault: Fault) -> None:
        """Begin one fault, hold it, end it, wait up to HEAL_S until the cluster has healed, and record the result. The
        fault hits a random peer, or the one with the small disk if it needs that. Raises NotAllowed if this machine does
        not allow it."""
        spared = WITNESS if fault.kills and self._plan.judges_memory else None
        others = [peer for peer in machines.peers if peer != spared]
        peer = machines.peers[-1] if fault.small else self._chance.choice(others)
        name = machines.places[peer].name
        # A frozen or cut-off peer does not report its count during the fault, so that is read beforehand.
        before, pid = moved_bytes(machines), machines.pid(peer)
        began_s = time.monotonic()
        self._say(f"{fault.name}: {name} ({fault.what})")
        with fault.during(machines, peer, self._damage):
            time.sleep(self._plan.hold_s)
            before |= moved_bytes(machines)
        machines.start(peer)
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
            self.outcome.problems.append(f"{machines.places[peer].name} is not scrubbed after {HEAL_S:g} s")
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
        for peer, place in enumerate(machines.places):
            self._read_all(machines, load, [peer], f"through {place.name}")
        well = self._await_whole(machines, "after everything was read") is not None
        self._audit(machines, well)
        for peer in machines.peers if self._plan.kill_each else ():
            others = [other for other in machines.peers if other != peer]
            machines.kill(peer)
            self._read_all(machines, load, others, f"while {machines.places[peer].name} is dead")
            machines.start(peer)
            self._await_whole(machines, "after the last start")

    def _audit(self, machines: Machines, well: bool) -> None:
        """Hash every copy and fragment. `well`: status reports health. With a code, every large chunk must get coded."""
        outcome = self.outcome
        done = not outcome.code or seconds_until(lambda: coding_is_done(machines), HEAL_S) is not None
        found = audit(machines.directories, deep=True)
        outcome.coded = found.coded
        lacking = set(found.lacking)
        if lacking:  # the backup writes without clients, too, and an audit may meet a write that is under way
            time.sleep(CALM_S)
            lacking.intersection_update(audit(machines.directories, deep=True).lacking)
        if lacking and well:
            what = "copies or fragments" if outcome.code else "copies"
            outcome.problems.append(
                f"{len(lacking)} {what} are missing on the disks, but status reports health"
            )
        if not done:
            outcome.problems.append(f"coding is not done {HEAL_S:g} s after the load has ended")
        elif found.uncoded:
            outcome.problems.append(
                f"{found.uncoded} chunks are still copies, but status reports that all are coded"
            )

    def _restore(self, backup: Backup, stored: set[object], load: Load) -> None:
        """Restore into a new cluster of one peer with another master key. Compare it with `stored`, the survey of the old
        cluster, and with what the clients know."""
        self._say("restoring the backup into a new cluster")
        plan, directory = self._plan, self._directory / "restored"
        with Machines(directory, 1, plan.port, CHUNK_BYTES, options=plan.options, encrypts=True) as new:
            with new.client() as client:
                client.encryption(new_buckets=False)
            backup.restore(new)
            restored = survey(new)
            self._read_all(new, load, [0], "after the restore")
        self.outcome.restored = len(stored & restored)
        self.outcome.problems += sorted(f"the restore lacks {one}" for one in stored - restored)
        self.outcome.problems += sorted(f"the restore has added {one}" for one in restored - stored)

    def _read_all(self, machines: Machines, load: Load, peers: Sequence[int], how: str) -> None:
        """Read and check every key with a client for these peers. `how` describes the situation in messages."""
        self._say(f"reading every object {how}")
        with self._reporting(f"not every object can be read {how}"):
            self.outcome.verified += asyncio.run(load.verify(machines.async_client(*peers, patience_s=30.0)))

    def _count(self, load: Load) -> None:
        """Add the statistics of the clients' operations to the outcome."""
        outcome, operations = self.outcome, load.operations
        outcome.operations = len(operations)
        outcome.availability = availability(operations)
        outcome.longest_outage_s = round(longest_outage_s(operations), 2)
        outcome.failures = dict(Counter(failure.partition(":")[0] for failure in failures(operations)))
