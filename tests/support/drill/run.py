"""One case of the drill. Its name is SHAPE-FAULT[+FAULT]-FIRST, as in `four-read_only-removes` or `six-dead.0+off.2-obeys`.

A number after a fault is that of its disk, counted over all machines; without one it is the last disk. To watch a case:

    python -m tests.support.drill.run four-read_only-removes
"""

import random
import shutil
import sys
import tempfile
import time
from pathlib import Path

from peer.base.reports.cluster_status import MOVING_CODES
from tests.support.drill.faults import FAULTS, FIRST, OF_DISKS, OF_LINKS, OF_TARGETS
from tests.support.drill.operator import Operator
from tests.support.drill.rig import SHAPES, DrillRig
from tests.support.drill.trials import LARGE, PATIENCE_S, SMALL, Trials, answers, insist

ROUNDS = 3
CALM_S, SLOW_CALM_S = 6, 25
"""Status has settled when it has not changed for so long; the second while something is under way."""
OF_SHAPES = {"no_failures_tolerated", "no_machine_may_fail"}
OF_A_BUSY_HOST = {"loop_blocked", "link_lossy", "disk_slow"}
NEED_OTHERS = {"moved", "off", "burnt", "unplugged"}
"""Faults that leave a single machine without a status."""


def drawn(seed: int) -> str:
    """The name of a case with two faults, neither of a link."""
    draw = random.Random(seed)
    others = [name for name, fault in FAULTS.items() if fault not in OF_LINKS]
    while True:
        name, shape = draw.choice(list(SHAPES.items()))
        faults = sorted(draw.sample(others, 2), key=list(FAULTS).index)
        disks = [draw.randrange(shape.machines * shape.disks) for _ in faults]
        both = {FAULTS[fault] for fault in faults}
        collide = both <= set(OF_TARGETS) or (both <= set(OF_DISKS) and disks[0] == disks[1])
        if not collide and (shape.machines > 1 or NEED_OTHERS.isdisjoint(faults)):
            return f"{name}-{faults[0]}.{disks[0]}+{faults[1]}.{disks[1]}-{draw.choice(list(FIRST))}"


def play(home: Path, case: str) -> None:
    shape, faults, first = case.split("-")
    own_certificates = "expired" in faults or "misnamed" in faults
    with DrillRig(
        home, SHAPES[shape], own_certificates=own_certificates, is_jumbo="wrong_mtu" in faults
    ) as rig:
        if FAULTS.get(faults) in OF_LINKS:  # the peers need time to find out who is cut off
            rig.environment["DRILL_ALERT_S"] = "40"
        rig.build()
        drill = Drill(rig)
        try:
            drill.play(faults.split("+"), FIRST[first])
        except AssertionError:
            drill.trials.show(drill.trials.status())
            raise


class Drill:
    def __init__(self, rig: DrillRig) -> None:
        self.rig, self.trials = rig, Trials(rig)
        self.operator = Operator(rig, self.trials)
        self._gist, self._since_s = (), 0.0

    def play(self, faults: list[str], first) -> None:
        rig, trials = self.rig, self.trials
        self._prepare()
        places = [(host, path) for host in rig.hosts for path in host.disks]
        rig.is_meddled = bool(first or faults[1:])
        for fault, _, number in (fault.partition(".") for fault in faults):
            host, path = places[int(number or -1)]
            thing = f"{host.name}-{path.name}" if FAULTS[fault] in OF_DISKS else host.name
            rig.say(f"fault: {fault}, {path}")
            FAULTS[fault](rig, host, path)
        trials.work()
        if first:
            self._settled()
            rig.say(f"the operator {first.__name__}")
            first(rig, host, thing)
            rig.changed_s = time.monotonic()
        self._check()
        if len(faults) == 1 and FAULTS[fault] in OF_DISKS:
            insist(trials.ring_goes_on)
        if is_of_link := FAULTS[fault] in OF_LINKS:
            insist(trials.ready_only_if_serving)
            insist(trials.alerts_agree)
        if not self._is_well(self._settled()):
            trials.room()
            if undo := trials.may_fail():
                undo()
        self._heal()
        if is_of_link:
            insist(trials.alerts_agree)
        if not self.operator.has_restored:
            insist(trials.can_people_work)
            insist(trials.unreadable)
            trials.backup_has_all()
            if sum(len(host.disks) for host in rig.hosts) > len(places):
                insist(trials.left_behind)
            trials.room()
            trials.may_fail()

    def _prepare(self) -> None:
        rig, trials, host = self.rig, self.trials, self.rig.hosts[0]
        for bucket in ("kept", "bulk"):
            insist(
                lambda bucket=bucket: (
                    rig.call(host, "PUT", f"/v1/buckets/{bucket}").status not in (200, 201, 409)
                )
            )
        for size in (SMALL, LARGE) * 8:
            insist(lambda size=size: trials.put(host, size))
        target = ("--to", f"{host.name}:{rig.target}/atoll", "--encrypt-to", rig.identity.to_public())
        assert rig.atoll("backup", "add", "usb", "kept", *target).returncode == 0
        trials.backup_has_all()
        insist(lambda: not self._is_well(trials.status()) and "it is not healthy at the start")

    def _risks_nothing(self, status) -> None:
        rig = self.rig
        is_intact = rig.reachable == rig.hosts and not any(disk.ailment for disk in rig.disks.values())
        if status and is_intact and not rig.destroyed:
            assert "--accept-data-loss" not in str(status["summary"]), (
                "it risks data, but all disks are there"
            )

    def _check(self) -> None:
        trials = self.trials
        self._settled()
        insist(trials.can_people_work)
        insist(trials.is_anything_lost)
        trials.backup_goes_on()

    def _heal(self) -> None:
        """Follow the advice. Rounds in which there is only waiting do not count."""
        rounds, end_s = 0, time.monotonic() + 2 * PATIENCE_S
        while not self._is_well(status := self._settled()):
            assert time.monotonic() < end_s, "it does not heal, and no advice can be followed"
            if not self._obey(todo := self._todo(status) if status else [self.operator.without_status()]):
                self.trials.work()  # some faults show only at a write
                time.sleep(CALM_S / 2)
                continue
            rounds += 1
            assert rounds <= ROUNDS, f"{ROUNDS} rounds of advice were not enough"
            if self.operator.has_restored:
                return
            self._await_other_advice(todo)
            self._check()
            end_s = time.monotonic() + 2 * PATIENCE_S

    def _obey(self, todo: list) -> bool:
        has_acted = False
        for steps in todo:
            has_acted |= not self.operator.has_restored and self.operator.follow(steps)
        return has_acted

    def _await_other_advice(self, done: list) -> None:
        end_s = time.monotonic() + PATIENCE_S / 2
        while time.monotonic() < end_s:
            if (status := self.trials.status()) and not any(steps in done for steps in self._todo(status)):
                return
            time.sleep(1)

    def _faults(self, status) -> list:
        """Reasons and warnings, but for those that belong to a small cluster, or to the load of the tests."""
        is_small = len({node["zone"] for node in status["nodes"]}) < 3
        ignored = OF_SHAPES if is_small else ()
        warnings = [why for why in status["warnings"] if why["code"] not in OF_A_BUSY_HOST or "steps" in why]
        return status["reasons"] + [why for why in warnings if why["code"] not in ignored]

    def _todo(self, status) -> list:
        codes = {why["code"] for why in self._faults(status)}
        todo = [remedy.get("steps") for remedy in status["summary"]["remedies"] if remedy["code"] in codes]
        return [steps for steps in todo if steps and steps[0]["do"] != "wait"]

    def _is_well(self, status) -> bool:
        """Also in truth: no disk that the cluster uses may ail."""
        if not status or self._faults(status) or answers(status)[:2] != ["Yes", "No"]:
            return False
        paths = [self.rig.target, *(Path(node["disk"]["path"]) for node in status["nodes"] if "disk" in node)]
        is_complete = [backup["state"] for backup in status.get("backups", ())] == ["complete"]
        return is_complete and not any(self.rig.disks[path].ailment for path in paths)

    def _settled(self):
        end_s = time.monotonic() + 2 * PATIENCE_S
        while True:
            status, now_s = self.trials.status(), time.monotonic()
            gist = status and (
                answers(status)[:2],
                [[step["do"] for step in steps] for steps in self._todo(status)],
            )
            if gist != self._gist:
                self._gist, self._since_s = gist, now_s
            calm_s = SLOW_CALM_S if self._is_under_way(status) else CALM_S
            if self._is_well(status) or now_s > max(self._since_s, self.rig.changed_s) + calm_s:
                self.trials.show(status)
                self._risks_nothing(status)
                return status
            assert now_s < end_s, "status does not settle"
            time.sleep(1)

    def _is_under_way(self, status) -> bool:
        if not status:
            return bool(self.rig.reachable)
        running = {name for host in self.rig.reachable for name in host.names}
        return any(
            why["code"] in {*MOVING_CODES, "silent", "not_ready", "leaving"} - {"changes_missed"}
            or (why["code"] == "peer_down" and why.get("machine") in {*running, None})
            for why in status["reasons"]
        )


if __name__ == "__main__":
    folder = Path(tempfile.mkdtemp(prefix="drill"))
    print(f"{sys.argv[1]}; after a failure, the logs stay in {folder}")
    play(folder, sys.argv[1])
    shutil.rmtree(folder)
    print("passed")
