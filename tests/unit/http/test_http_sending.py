"""How a download is cut into writes."""

from __future__ import annotations

import asyncio
import math
from unittest.mock import AsyncMock, Mock

import pytest

from peer.http import sending
from peer.http.sending import QUICK_AFTER_BYTES, QUICK_SLICE_BYTES, SLICE_BYTES


@pytest.mark.parametrize(
    ("quick_s", "later"), [(math.inf, QUICK_SLICE_BYTES), (-1, SLICE_BYTES)], ids=["quick", "not"]
)
def test_only_a_client_that_keeps_up_gets_larger_slices(
    monkeypatch: pytest.MonkeyPatch, quick_s: float, later: int
) -> None:
    monkeypatch.setattr(sending, "QUICK_S", quick_s)
    monkeypatch.setattr(sending, "SLOW_S", math.inf)
    call, data = Mock(), bytes(QUICK_AFTER_BYTES + QUICK_SLICE_BYTES + 5)
    call.context.transfers.moving, call.context.requests.body_bytes_out = {}, 0
    sender = sending._Sender(call, Mock(), len(data))
    sender._response = response = AsyncMock()
    asyncio.run(sender._lend(memoryview(data)))
    first = [SLICE_BYTES] * (QUICK_AFTER_BYTES // SLICE_BYTES)
    sizes = [len(one.args[0]) for one in response.write.call_args_list]
    assert sizes == [*first, *[later] * (QUICK_SLICE_BYTES // later), 5]
