"""What the passes of one rewind request report together."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from atoll.errors import Conflict
from peer.gateway.api.data import rewind
from peer.services.rewind.past import Name
from peer.services.rewind.progress import Progress
from peer.services.rewind.rewinder import Change


def test_a_file_that_came_back_is_reported_although_a_client_writes_it_before_the_next_pass(monkeypatch):
    name = Name("photos", b"a")
    restored, left_alone = Change(name, "returns", 1), Change(name, "changes", 1, error=Conflict("written"))
    passes = [SimpleNamespace(changes={name: change}, rewind=None) for change in (restored, left_alone)]
    monkeypatch.setattr(rewind, "Rewinder", Mock(side_effect=passes))
    monkeypatch.setattr(rewind, "_read_timelines", AsyncMock(return_value=([restored], None)))
    monkeypatch.setattr(rewind, "_change_entry", lambda _, change: change)
    past = SimpleNamespace(warnings=[], each=AsyncMock(return_value=1))
    progress = Progress(measuring=False, kinds={"returns", "changes"})
    assert asyncio.run(rewind._advance(None, past, name, True, 1, progress)).changes == [restored]
