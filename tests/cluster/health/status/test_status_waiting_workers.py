"""Commands reach the workers that wait while their peer adopts its chunks."""

from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

HELD_ADOPTION = """
import pathlib
from peer.replication.healing.adoption import Adoption
from peer.replication.healing.service import Healing

begin, step = Healing.begin, Adoption.step

async def held_step(self):
    return pathlib.Path(__file__).with_name("go").exists() and await step(self)

Healing.begin = lambda self, adopting: begin(self, True)
Adoption.step = held_step
"""


def test_pausing_all_workers_includes_those_that_have_not_begun(tmp_path):
    def command(path):
        assert world.call("POST", f"/v1/cluster/workers/{path}").status == 200

    def states():
        return {one["worker"]: one["state"] for one in world.json_of("/v1/cluster/workers")["workers"]}

    (code := tmp_path / "code").mkdir()
    (code / "sitecustomize.py").write_text(HELD_ADOPTION)
    with ClusterWorld(tmp_path / "data", 1, replicas=1, code=code) as world:
        wait_until(lambda: "adoption" in states(), "the adoption has begun")
        assert "garbage" not in states()
        command("all/pause")
        command("garbage/start")
        (code / "go").touch()
        command("adoption/resume")
        wait_until(lambda: "garbage" in states(), "the adoption has ended")
        assert {name for name, state in states().items() if state != "paused"} == {"adoption"}
