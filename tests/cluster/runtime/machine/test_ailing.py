"""A disk fails just as the ring changes, so its peer misses the epoch. The drill lets status settle in between."""

from contextlib import ExitStack

import pytest

from tests.support.drill.faults import FAULTS
from tests.support.drill.rig import DrillRig, Shape
from tests.support.drill.run import Drill
from tests.support.drill.trials import insist
from tests.support.storage.tools import refuse_or_skip
from tools.lab.chaos.ailments import make_writable


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "disks", "leaver"),
    [("immutable", 5, 1), ("hanging", 5, 1), ("full", 4, 0)],
)
def test_a_removal_ends_and_the_backup_goes_on(tmp_path, fault: str, disks: int, leaver: int) -> None:
    with DrillRig(tmp_path, Shape(1, disks), own_certificates=False) as rig, ExitStack() as undo:
        rig.build()
        drill, host = Drill(rig), rig.hosts[0]
        drill._prepare()
        trials, path, name = drill.trials, host.disks[0], f"{host.name}-{host.disks[leaver].name}"
        if fault == "immutable":
            refuse_or_skip(path)
            undo.callback(make_writable, path)
        else:
            FAULTS[fault](rig, host, path)
        trials.work()
        insist(lambda: rig.atoll("node", "remove", name, "--confirm", name).returncode)

        def unfinished() -> object:
            status = trials.status()
            return not status or status["reasons"] or len(status["nodes"]) > 3

        insist(unfinished, patience_s=300)
        trials.work()
        trials.backup_has_all()
        insist(trials.unreadable)
        if fault != "full":
            assert "Atoll has stopped using it" in str(trials.status()["warnings"])
        undo.close()
        rig.unmount(path)
