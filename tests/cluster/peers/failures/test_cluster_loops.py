"""No loop of a peer dies unseen."""

from tests.support.cluster.world import ClusterWorld
from tests.support.faults.stumbling import STEPS
from tests.support.waiting import wait_until


class Stumbling(ClusterWorld):
    def command(self, index):
        return [
            "tests.support.faults.stumbling" if word == "tools.cli" else word
            for word in super().command(index)
        ]


def test_each_loop_goes_on_after_an_exception_and_reports_it(tmp_path):
    with Stumbling(tmp_path, 1, replicas=1) as world:
        log = world.place(0).log
        for step in STEPS:
            wait_until(lambda step=step: f"{step} goes on" in log.read_text(), f"{step} goes on")
        assert "software_failing" in [one["code"] for one in world.json_of("/v1/cluster")["warnings"]]
        assert all(f"RuntimeError: {step} stumbles" in log.read_text() for step in STEPS)
