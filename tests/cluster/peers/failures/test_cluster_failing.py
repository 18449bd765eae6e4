"""A peer whose own code raises unexpected errors, as after an incompatible change of a library."""

from pathlib import Path

from tests import ROOT
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

BROKEN = f"""
import sys
sys.path.insert(0, {str(ROOT)!r})
from peer.replication.registers import acceptor

def decode_row(key, row):
    raise TypeError("a library has changed")

acceptor.decode_row = decode_row
"""
WRITES = 40
DEADLINE_S = 60.0


def test_internal_errors_are_logged_only_by_their_peer_and_shown_in_status(tmp_path: Path) -> None:
    """Goal: clients are still served, and `status` names the failing peer and the place in its code. That peer alone logs
    the error, with a traceback for each place and not for each failure."""
    broken = tmp_path / "broken"
    broken.mkdir()
    (broken / "sitecustomize.py").write_text(BROKEN)
    with ClusterWorld(tmp_path / "cluster") as world:
        assert world.stop(2) == 0
        world.code = broken
        world.restart(2)
        with world.client(0, 1) as client:
            client.create_bucket("bucket")
            for number in range(WRITES):
                client.put("bucket", f"key-{number}", b"value")
        wait_until(lambda: "software_failing" in world.atoll("status").stdout, "status warns", DEADLINE_S)
        told = world.atoll("status").stdout
        assert "peer-3: its software fails: TypeError at peer/replication/registers/acceptor.py:" in told
        metrics = world.call("GET", "/metrics", peer=2).body.decode()
        assert float(metrics.partition("\natoll_software_failures_total ")[2].partition("\n")[0]) >= WRITES
        logs = [world.place(peer).log.read_text() for peer in range(3)]
    assert "Traceback" not in logs[0] + logs[1] and "is refused" not in "".join(logs)
    places = [line for line in logs[2].splitlines() if '"exception"' in line or "Traceback" in line]
    assert 1 <= len(places) < 10
