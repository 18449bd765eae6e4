"""Searches histories of setups, drills and disasters for one in which an obedient owner loses a key or a file.

recoverable  After every step, the owner holds a kit that opens each cluster and its backups.
harmless     No run of setup, nor its advice, puts a file out of the owner's reach. A refusal changes nothing.
repeatable   A run that is killed and repeated ends where an uninterrupted one does.
placed       A machine keeps the address and the zone that it was last given, and each folder's backup keeps its writer.
"""

import time
from copy import deepcopy
from typing import NamedTuple

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from atoll.errors import AtollError
from tests.support.deploy.setup_model import (
    CREDENTIALS,
    HOME,
    Edges,
    Killed,
    SetupSim,
    SimCluster,
    SimHost,
    parsed,
)
from tests.support.effort import SEED, few, seconds
from tools.clikit.recovery_kit import CLUSTER, INVITATION, KEYS, MASTER, ROOT, Kit
from tools.setup.kit_rules import KitAdvice

PLACES = ("/mnt/usb/atoll", "https://store.test/copy", "/mnt/usb2/atoll")


class Step(NamedTuple):
    """An action takes the choices that it needs. Numbers choose from what exists by then."""

    action: str
    machine: int
    place: str
    key: str
    kit: int
    """0 is the right kit, and 3 is none; others may be outdated, or another cluster's."""
    pastes: bool
    kill_at: int
    vpn: str | None
    """Whether the VPN is "up" or "down" when the owner gives its address."""
    zone: str | None


class Owner:
    """Does what a step says, and then all that setup tells it to do."""

    def __init__(self, edges: Edges) -> None:
        self.edges, self.world = edges, SetupSim()
        self._given: dict[str, dict[str, str]] = {}

    def take(self, step: Step) -> None:
        self.step, machines = step, [one for one in self.world.machines.values() if one.cluster]
        self.machine = machines[step.machine % len(machines)] if machines else None
        if self.machine or step.action in ("create", "drill", "restore"):
            getattr(self, step.action)()
        for cluster in self.world.clusters():
            assert self.world.kits_for(cluster), "recoverable"
            self._check_places(cluster)

    def _check_places(self, cluster: SimCluster) -> None:
        members = self.world.members(cluster)
        for one in members:
            assert one.remembered == {"zone": one.name} | self._given.get(one.name, {}), "placed"
            assert one.zone == one.options.get("zone", one.name), "placed: else Atoll splits a shared zone"
        writers = {target.machine for target in cluster.backups.values()}
        assert writers <= {"", *(one.zone for one in members)}, "placed"

    # --- actions

    def create(self) -> None:
        self._place(self._new_machine(), None, **self._backup())

    def join(self) -> None:
        cluster, inviter = self.machine.cluster, self.machine
        if inviter.runs and not cluster.is_drill:
            secrets = {name: key for name, key in cluster.keys.items() if name != ROOT}
            invitation = Kit(INVITATION, "", cluster.id, {inviter.zone: inviter.address}, {}, secrets)
            if self._place(new := self._new_machine(), invitation.text()):
                assert new.cluster is cluster

    def move(self) -> None:
        self._place(self.machine, self._kit(self.machine.cluster))

    def add_backup(self) -> None:
        self._set_up(self.machine, self._kit(self.machine.cluster), **self._backup())

    def replace_backup(self) -> None:
        if backups := self.machine.cluster.backups:
            del backups[min(backups)]
        self.add_backup()

    def replace_disk(self) -> None:
        """A backup's disk dies, or its bucket is emptied."""
        cluster, place = self.machine.cluster, self.step.place
        if any(target.to in (place, f"{self.machine.zone}:{place}") for target in cluster.backups.values()):
            self.world.media.pop(place, None)
            if (
                self._set_up(self.machine, self._kit(cluster), **self._backup())
                and place not in self.world.away
            ):
                assert self.world.media[place].files == cluster.files, "the backup goes on"

    def replace_key(self) -> None:
        """Atoll then tells the owner to renew the kit."""
        cluster, name = self.machine.cluster, self.step.key
        if all(one.runs for one in self.world.members(cluster)):
            kit = self.world.kits_for(cluster)[-1]
            cluster.keys[name] = "AK:" * (name == ROOT) + self.world.new_id()
            for member in self.world.members(cluster) if name in (CLUSTER, MASTER) else ():
                member.secrets[name] = cluster.keys[name]
            self._set_up(self.machine, kit)

    def renew(self) -> None:
        self._set_up(self.machine, self._kit(self.machine.cluster))

    def write(self) -> None:
        self.world.count += 1
        self.machine.cluster.files |= {self.world.count}
        self.world.back_up(self.machine.cluster)

    def unplug_or_plug(self) -> None:
        self.world.away ^= {self.step.place}

    def reinstall(self) -> None:
        name, cluster = self.machine.name, self.machine.cluster
        self.machine = self.world.machines[name] = SimHost(name, cluster, self.machine.remembered)
        if not self._place(self.machine, self._kit(cluster)):  # setup asks for the right kit, or for the VPN
            assert self._set_up(self.machine, self.world.kits_for(cluster)[-1]), "recoverable"
        self.renew()  # as setup advises if the kit is outdated

    def lose_everything(self) -> None:
        for member in self.world.members(self.machine.cluster):
            del self.world.machines[member.name]

    def drill(self) -> None:
        if self.world.vault:
            self._place(self._new_machine(), self._kit(None), drill=True)

    def restore(self) -> None:
        """The owner says --no-drill only when no real cluster is left."""
        if self.world.vault and all(cluster.is_drill for cluster in self.world.clusters()):
            self._place(self._new_machine(), self._kit(None), drill=False)

    def end_drill(self) -> None:
        if self.machine.cluster.is_drill and all(cluster.is_drill for cluster in self.world.clusters()):
            self.machine.cluster.is_drill = False
            if not self._set_up(self.machine, self._kit(self.machine.cluster), drill=False):
                self.machine.cluster.is_drill = True

    # --- running setup

    def _new_machine(self) -> SimHost:
        name = f"nas-{self.world.new_id()[:4]}"
        return self.world.machines.setdefault(name, SimHost(name))

    def _backup(self) -> dict[str, object]:
        return {"backup": self.step.place, "credentials": CREDENTIALS if "://" in self.step.place else None}

    def _kit(self, cluster: SimCluster | None) -> str | None:
        if cluster and self.step.kit == 3:
            return None
        right = self.world.kits_for(cluster) if cluster and not self.step.kit else self.world.vault
        return right[-1 - self.step.kit % len(right)]

    def _place(self, machine: SimHost, text: str | None, **answers) -> bool:
        """Run setup with the step's --advertise and --zone."""
        wishes = {"advertise": self.step.vpn and machine.vpn_address, "zone": self.step.zone}
        wishes = {name: value for name, value in wishes.items() if value}
        machine.has_vpn = self.step.vpn != "down"
        is_done = self._set_up(machine, text, **answers, **wishes)
        assert machine.has_vpn or not is_done
        machine.has_vpn = True
        if is_done or self.edges.steps:  # an outdated master key is noticed only once the service runs
            self._given[machine.name] = self._given.get(machine.name, {}) | wishes
        return is_done

    def _set_up(self, machine: SimHost, text: str | None, **answers) -> bool:
        world, before, source = self.world, self.world.within_reach(), text and "-"
        if text and not self.step.pastes:
            machine.files[source := f"{HOME}/my-kit"] = text
        twin = deepcopy(world) if self.step.kill_at else None
        end = self.edges.set_up(world, machine, source, text, self.step.kill_at, **answers)
        if was_killed := isinstance(end, Killed):
            end = self.edges.set_up(world, machine, source, text, 0, **answers)
        elif isinstance(end, AtollError):
            assert not self.edges.steps or "newer master key" in str(end), f"harmless: refused late: {end}"
        self._obey(world, machine, text, end)
        if was_killed:
            machine = twin.machines[machine.name]
            self._obey(twin, machine, text, self.edges.set_up(twin, machine, source, text, 0, **answers))
            assert world.summary() == twin.summary(), "repeatable"
        assert before <= world.within_reach(), "harmless"
        return not isinstance(end, AtollError)

    @staticmethod
    def _obey(world: SetupSim, machine: SimHost, pasted: str | None, fates) -> None:
        """To delete a kit is to delete its copy in the password manager, too."""
        for path, fate in {} if isinstance(fates, AtollError) else fates.items():
            text = pasted if path == "-" else machine.files.pop(path)
            if fate is KitAdvice.REPLACED:
                world.vault = [kit for kit in world.vault if kit != text]
            elif text not in world.vault and parsed(text).atoll != INVITATION:
                world.vault.append(text)


ACTIONS = [name for name in vars(Owner) if name[0] != "_" and name != "take"]


def steps(actions):
    return st.builds(
        Step,
        st.sampled_from(actions),
        st.integers(0, 3),
        st.sampled_from(PLACES),
        st.sampled_from(KEYS),
        st.sampled_from((0, 0, 0, 0, 1, 2, 3)),
        st.booleans(),
        st.just(0) | st.integers(0, 16),
        st.sampled_from((None, None, None, "up", "up", "up", "down")),
        st.sampled_from((None, None, "ann", "ben")),
    )


HISTORIES = st.tuples(steps(["create"]), st.lists(steps(ACTIONS), min_size=4, max_size=14))


def search(cases: int, number: int) -> None:
    @seed(number)
    @settings(max_examples=cases, database=None, report_multiple_bugs=False)
    @given(HISTORIES)
    def holds(history):
        owner = Owner(edges)
        for step in (history[0], *history[1]):
            owner.take(step)

    with Edges().installed() as edges:
        holds()


def test_an_obedient_owner_loses_nothing():
    search(few(100, 2000), 0)


@pytest.mark.soak
def test_an_obedient_owner_loses_nothing_in_fresh_histories():
    until_s, rounds = time.monotonic() + seconds(60, 3600), 0
    while time.monotonic() < until_s:
        search(500, SEED + (rounds := rounds + 1))
    print(f"{rounds * 500} cases")
