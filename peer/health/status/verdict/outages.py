"""Chooses the steps that bring back, replace or remove one missing machine or disk. No I/O."""

from shlex import join

from peer.base.reports.steps import Step
from peer.health.status.capacity.database_disks import database_disks
from peer.health.status.disks import FORMER_DISK_REMARK
from peer.health.status.distances import are_far
from peer.health.status.faults.advice import step, with_alternative
from peer.health.status.members import Snapshot
from peer.health.status.verdict.peer_remedies import absent, machine_argument, removable
from ring.members import Member


class Outage:
    """Missing members that fail and return together: all members of a machine, or else a single member.

    If all members of a machine are missing although its supervisor runs, the steps concern the first member's disk.
    """

    def __init__(self, snapshot: Snapshot, members: list[Member]) -> None:
        self._snapshot = snapshot
        self.members = members
        self.ids = {member.id for member in members}
        self._first = first = members[0]
        self._machine = first.zone
        self._is_listed_by_supervisor = first.id in snapshot.disks.served
        """Whether a running supervisor lists the disk, in whatever state."""
        self._is_machine_down = members == snapshot.machines[first.zone] and not self._is_listed_by_supervisor
        self._is_disk_unusable = snapshot.disks.is_unusable(first.id)
        self.is_rolled_back = first.id in snapshot.rolled_back
        """Whether the member was started from an old copy of its data, such as a snapshot of a virtual machine. Its
        process runs, but the member that had the newest data is missing."""

    def name_in_command(self) -> str:
        return machine_argument(self._snapshot, self._machine) if self._is_machine_down else self._first.name

    def is_starting(self) -> bool:
        """Whether the missing member will probably be up soon without any help."""
        snapshot = self._snapshot
        if snapshot.disks.is_running(self._first.id):  # its supervisor has started it, and sees no problem
            return True
        # A disk was just added to a running machine. The supervisor lists it as a member only after it has joined.
        is_joining = self._first.id in snapshot.epoch.joining
        return is_joining and not self._is_listed_by_supervisor and not self._is_machine_down

    def steps_to_bring_back(self) -> list[Step]:
        """The steps that make the machine or member run again with its data."""
        snapshot, machine = self._snapshot, self._machine
        if self.is_rolled_back and snapshot.diverged:
            # A disk that starts beside those of the other history is taken for an old copy.
            remark = (
                "first stop all machines, and put back the disks that served last while storage was online; keep the"
                " disks that you take out, and export their files; then start all machines"
            )
            return [step("restart", machine=machine, purpose=remark)]
        if self.is_rolled_back:
            remark = "with its newest disks, not the snapshot or copy"
            return [step("restart", machine=machine, purpose=remark)]
        if self._is_machine_down:
            start = step("start", machine=machine)
            return with_alternative([start], "it is running", [step_to_check_network(snapshot, machine)])
        if self._is_disk_unusable:
            return self._steps_to_rescue_disk()
        if free := self._steps_to_free_space():
            return free
        if self.is_starting():
            return self._steps_to_await_start()
        if self._is_listed_by_supervisor:
            disk = snapshot.disks.of_member[self._first.id]
            if disk["state"] == "new":  # somebody has mounted an empty disk at the member's path
                return [step("mount", machine=machine, path=disk["path"], purpose=FORMER_DISK_REMARK)]
        return [step("restart", machine=machine, purpose="with all its disks")]

    def steps_to_put_database_back(self) -> list[Step]:
        """For a member without a database, which may only be missing because a copy was interrupted."""
        remark = "first put its complete databases back, if you still have them"
        return [step("restart", machine=self._machine, purpose=remark)]

    def steps_to_repair_or_replace(self) -> list[Step]:
        """The steps if the other members have all data: bring it back, or else replace it, or else remove it.

        The result is empty if nothing specific can be advised.
        """
        if self._is_machine_down:
            start_empty = step("start_empty", machine=self._machine, otherwise="its disks are lost")
            steps, remove_if = [*self.steps_to_bring_back(), start_empty], "it will not return"
        elif self._first.id in self._snapshot.disks.missing_rows:  # the disk is sound, so it stays
            return self._supervisor_steps()
        elif self._is_disk_unusable:
            steps, remove_if = self._supervisor_steps(), "you have no other disk"
        elif self._is_listed_by_supervisor:  # the disk is usable, so the supervisor will start its peer
            return self._steps_to_free_space() or self._steps_to_await_start()
        else:
            return []
        if steps and removable(self._snapshot, self.ids):
            command = join(["atoll", "node", "remove", self.name_in_command()])
            return [*steps, step("run", purpose="go on without it", command=command, otherwise=remove_if)]
        return steps

    def _supervisor_steps(self) -> list[Step]:
        """The steps that follow from the supervisor's report on an unusable disk. Usually the first mounts it again,
        and the second replaces it with an empty one. A rare problem has no steps."""
        return self._snapshot.disks.steps[self._first.id]

    def _steps_to_rescue_disk(self) -> list[Step]:
        """The steps that make an unusable disk work again, or that copy its data to a new one."""
        disks, machine = self._snapshot.disks, self._machine
        disk = disks.of_member[self._first.id]
        steps = self._supervisor_steps()[:1]  # an empty disk would not bring the data back
        if not steps:
            steps = [step("restart", machine=machine, purpose=f"first fix {disk['path']}: {disk['remedy']}")]
        if self._first.id in disks.readable:  # it has only become read-only, so it can be copied
            steps.append(step("clone", machine=machine, path=disk["path"], otherwise="it stays read-only"))
        return steps

    def _steps_to_free_space(self) -> list[Step]:
        """The step for a disk that is too full for its peer to start; otherwise none."""
        disk = self._snapshot.disks.of_member[self._first.id] if self._is_listed_by_supervisor else None
        if not disk or not self._snapshot.disks.lacks_room_to_start(self._first.id):
            return []
        how = "a few MiB outside Atoll, or inodes, or delete snapshots; it then restarts within a minute"
        # The peer cannot report, but its siblings know if the disk that they share for their databases is full.
        shared = (other for other in database_disks(self._snapshot) if other.machine == self._machine)
        path = next((other.report["path"] for other in shared if other.report["full"]), disk["path"])
        return [step("free", machine=self._machine, path=path, purpose=how)]

    def _steps_to_await_start(self) -> list[Step]:
        name, machine = self._snapshot.describe([self._first.id]), self._machine
        return [
            step("wait", purpose=f"{name} is in use again"),  # reads "wait until ..."
            step("restart", machine=machine, purpose="read its log first", otherwise="that takes minutes"),
        ]


def find_outages(snapshot: Snapshot) -> list[Outage]:
    absent_ids, outages = absent(snapshot), list[Outage]()
    for members in snapshot.machines.values():
        missing = [member for member in members if member.id in absent_ids]
        if missing == members:
            outages.append(Outage(snapshot, missing))
        else:
            outages += [Outage(snapshot, [member]) for member in missing]
    return outages


def step_to_check_network(snapshot: Snapshot, machine: str) -> Step:
    """Advise checking the machine's network; its internet connection too, if the cluster spans distant sites."""
    return step("check_line" if are_far(snapshot) else "connect", machine=machine)
