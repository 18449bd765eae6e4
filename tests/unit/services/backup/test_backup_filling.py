"""When the disk of a backup's folder is measured."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.services.backup import service
from peer.services.backup.records import Progress


@pytest.mark.parametrize("failure", [TimeoutError(), Unavailable("not mounted")])
def test_a_failed_measurement_keeps_the_last_figure_until_the_next_use(
    monkeypatch: pytest.MonkeyPatch, failure: Exception
) -> None:
    results: list[float | Exception] = [0.9, failure, 0.5]

    async def examine(_: object) -> float:
        if isinstance(result := results.pop(0), Exception):
            raise result
        return result

    monkeypatch.setattr(service, "FolderStore", lambda _: SimpleNamespace(examine=examine))
    target: Any = SimpleNamespace(sent_bytes=0)
    backup: Any = SimpleNamespace(address="/mnt/usb")
    part = service._LocalState(Progress(), "", 0, instance=target, is_folder_local=True)

    def measured() -> float:
        asyncio.run(object.__new__(service.Backups)._measure_disk_usage(backup, part))
        return part.used_part

    assert [measured(), measured(), measured()] == [0.9, 0.9, 0.9]
    target.sent_bytes = 1
    assert [measured(), measured()] == [0.5, 0.5]
