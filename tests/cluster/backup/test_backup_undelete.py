"""`atoll backup restore --undelete` finds the time by itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.backup.drills import Target, backed_up, site, succeed


@pytest.mark.slow
def test_a_deleted_file_folder_or_bucket_comes_back_without_a_time(tmp_path: Path) -> None:
    target = Target.folder(tmp_path / "target")
    with site(tmp_path / "site") as world, world.client() as client:
        client.create_bucket("docs", shards=1)
        client.put("docs", "trip/hotel.pdf", b"booked")
        succeed(world, *target.add)
        backed_up(world)
        for name in ("docs/trip/hotel.pdf", "docs/trip", "docs"):
            client.delete("docs", "trip/hotel.pdf")
            if name == "docs":
                client.delete_bucket("docs")
            backed_up(world)
            assert world.atoll(*target.restore, name).returncode == 3
            assert "was deleted on" in succeed(world, *target.restore, name, "--undelete")
            assert client.get("docs", "trip/hotel.pdf").read() == b"booked"
            backed_up(world)
        assert world.atoll(*target.restore, "docs/never", "--undelete").returncode == 3
