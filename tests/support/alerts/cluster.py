"""A cluster whose reports a test chooses, with the faults and messages that follow."""

from collections.abc import Collection
from typing import Any

from peer.health.alerts.faults import current_faults
from peer.health.alerts.message import Message, compose_message
from tests.support.status.machines import Machines

NOW_US = 1_800_000_000_000_000
BACKUP = {
    "name": "usb", "created_us": NOW_US - 10**11, "leads": True, "machine": "", "complete_us": NOW_US, "left_out": [],
    "problem": "", "cause": "", "failing_since_us": 0, "held": False, "checked": None, "compared_us": 0,
    "comparing": None,
}  # fmt: skip


class FakeReports(Machines):
    """`more` is added to every report."""

    def __init__(self, *counts: int) -> None:
        self.more: dict[str, Any] = {}
        super().__init__(*counts)

    def _report(self, member: str) -> Any:
        return super()._report(member) | {"wall_us": NOW_US} | self.more

    def faults(self, told: Collection[str] = ()) -> set[str]:
        return current_faults(self.told(), self.view.snapshot(), told)

    def message(self, told: Collection[str] = ()) -> Message:
        faults = self.faults(told)
        return compose_message(
            self.told(), self.view.snapshot(), sorted(faults - {*told}), sorted({*told} - faults)
        )

    def fill(self, part: float) -> None:
        self.used_bytes = int(part * self.epoch.members[0].weight)
        self.more["storage"] = dict.fromkeys(["room_bytes", "capacity_bytes"], self.epoch.members[0].weight)
