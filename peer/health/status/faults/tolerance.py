"""Faults about too few peers, copies or machines to survive a failure."""

from collections.abc import Sequence
from shlex import quote
from typing import Final

from peer.base.reports.steps import Step
from peer.base.words import counted, names
from peer.health.status.faults.advice import Advice, advice, step
from peer.health.status.faults.fault import Case, Fault, Words

# --- too few peers or copies


class TooFewPeers(Fault):
    code = "too_few_peers"
    missing: int

    def words(self) -> Words:
        return Words(f"{counted(self.missing, 'more peer is', 'more peers are')} needed for full replication")


class SeatsVacant(Fault):
    """Each of the `width` fragments of an erasure code needs a peer of its own, the holder of that seat."""

    code = "seats_vacant"
    erasure_code: str
    width: int
    holders: int
    add_disks: Step | None
    does_another_code_fit: bool

    def words(self) -> Words:
        return Words(
            f"the erasure code {self.erasure_code} needs {self.width} peers, but only {self.holders} hold fragments",
            f"{counted(self.width - self.holders, 'more is', 'more are')} needed",
        )

    def own_advice(self) -> Advice | None:
        recode = step(
            "run",
            purpose="choose an erasure code that fits" if self.does_another_code_fit else "go back to copies",
            command=f"atoll ring set-code {'auto' if self.does_another_code_fit else 'off'}",
            otherwise="you cannot add a disk",
        )
        if self.add_disks:
            return advice(self.add_disks, recode)
        if self.does_another_code_fit:
            return None
        return Advice(text=f"Add {counted(self.width - self.holders, 'disk')}. {advice(recode).remedy}")


class CopiesWaiting(Fault):
    code = "copies_waiting"
    copies: int
    possible: int
    steps_for_room: Sequence[Step] | None
    """Empty if the copies fit by now; None if that is unknown."""

    def words(self) -> Words:
        return Words(
            f"everything has {self.copies} of {self.possible} copies",
            "more did not fit when the last disk joined",
        )

    def own_advice(self) -> Advice:
        command = f"atoll ring set-replicas {self.possible}"
        if self.steps_for_room is None:
            return Advice(text=f"Add a disk. Or free space, then `{command}`.")
        make_copies = step("run", purpose="make the missing copies, which fit now", command=command)
        return advice(*self.steps_for_room or [make_copies])


# --- no machine may fail


class CopiesShareMachine(Fault):
    code = "no_machine_may_fail"
    needed: Sequence[str]
    machines: int
    shared: int
    copies: int

    def words(self) -> Words:
        because = f"{self.shared} of the {self.copies} copies lie on one machine"
        if self.machines == 2:
            because = f"with only two machines {because}"
        return Words(f"{_machines_needed(self.needed, self.machines)}, because {because}")


def _machines_needed(needed: Sequence[str], machines: int) -> str:
    if len(needed) == machines == 2:
        return f"both machines are needed: if {' or '.join(needed)} stops, storage goes offline"
    return f"if {'one of ' if len(needed) > 1 else ''}{names(needed)} stops, storage goes offline"


def undrain(machine: str, argument: str) -> Step:
    return step(
        "run", purpose=f"give {machine} its share again", command=f"atoll node undrain {quote(argument)}"
    )


class FragmentsShareMachine(Fault):
    code = "no_machine_may_fail"
    crowded: Sequence[str]
    shared: int
    erasure_code: str
    width: int
    parity: int

    def words(self) -> Words:
        return Words(
            f"up to {self.shared} of the {self.width} fragments lie on one machine ({names(self.crowded)}), and"
            f" {self.erasure_code} survives the loss of only {self.parity}; if that machine fails, some data cannot be read"
        )

    def own_advice(self) -> Advice:
        purpose = "add a machine, or choose an erasure code that fits"
        return advice(step("run", purpose=purpose, command="atoll ring set-code auto"))


class NoMachineUntilRepaired(Fault):
    code = "no_machine_may_fail"
    has_fragments: bool

    @property
    def _pieces(self) -> str:
        return "fragments" if self.has_fragments else "copies"

    def words(self) -> Words:
        return Words(
            f"the failure of a machine could stop storage now, because {self._pieces} on others are missing or out of reach"
        )

    def own_advice(self) -> Advice:
        return advice(step("wait", purpose=f"all {self._pieces} are there again before you stop a machine"))


# --- not even a disk may fail

_THREE_COPIES: Final = "Keep three copies, so that a disk may fail: `atoll ring set-replicas 3`."


class NoFailuresTolerated(Fault):
    """The general warning, if none of the following ones says why."""

    code = "no_failures_tolerated"

    def words(self) -> Words:
        return Words("no failure is tolerated now", "if one more peer fails, some data cannot be reached")


class MirrorComparing(Fault):
    code = "no_failures_tolerated"
    case: Case = "comparing"

    def words(self) -> Words:
        return Words("both disks are needed to answer, until they have compared their data")

    def own_advice(self) -> Advice:
        return Advice(text="Wait until the two disks have compared their data.")


class OneCopy(Fault):
    code = "no_failures_tolerated"
    disks: int

    def words(self) -> Words:
        disk = "this disk" if self.disks == 1 else "a disk"
        return Words("nothing has a second copy", f"if {disk} fails, its data is lost")

    def own_advice(self) -> Advice:
        by_disk_count = {
            1: "Keep a backup, or add more disks. With two, one may fail.",
            2: "Keep a backup, or two copies if they fit: `atoll ring set-replicas 2`.",
        }
        return Advice(text=by_disk_count.get(self.disks, _THREE_COPIES))


class TwoCopies(Fault):
    code = "no_failures_tolerated"
    disks: int
    has_fragments: bool

    def words(self) -> Words:
        if self.has_fragments:
            return Words("metadata has two copies, and both are needed to answer")
        if self.disks == 2:
            return Words("either of the two disks holds everything, but both are needed to answer")
        return Words("everything has two copies, and both are needed to answer")

    def own_advice(self) -> Advice:
        return Advice(
            text="Add a third disk. With three copies, one may fail." if self.disks == 2 else _THREE_COPIES
        )


class TwoCopiesOnTwoMachines(Fault):
    code = "no_failures_tolerated"
    needed: Sequence[str]

    def words(self) -> Words:
        return Words(_machines_needed(self.needed, machines=2))


class DatabasesShareDisk(Fault):
    code = "no_failures_tolerated"
    machine: str
    path: str
    peers: int
    marker_file: str

    def words(self) -> Words:
        return Words(
            f"{self.peers} disks keep their databases in {self.path} on {self.machine};"
            " if that one disk fails, objects can be lost"
        )

    def own_advice(self) -> Advice:
        touch = f"touch {quote(f'{self.path}/{self.marker_file}')}"
        return Advice(
            text=f"Put {self.path} on a mirror. Then run `{touch}` on {self.machine}, and restart Atoll there."
        )


class DirectoriesShareDisk(Fault):
    code = "no_failures_tolerated"
    machine: str
    paths: Sequence[str]

    def words(self) -> Words:
        return Words(
            f"{names(self.paths)} on {self.machine} are on one disk; if it fails, objects can be lost"
        )

    def own_advice(self) -> Advice:
        return advice(step("clone", machine=self.machine, path=self.paths[-1]))
