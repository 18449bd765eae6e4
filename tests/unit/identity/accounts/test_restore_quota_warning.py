"""A restore learns that it exceeded a quota, even if the sums lag behind its writes."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from peer.identity.accounts.quotas.enforcement import SETTLE_S, LimitedAccount, Quotas
from peer.identity.accounts.quotas.usage import NOTHING, Amount
from peer.identity.accounts.records import Limits


class LateSums:
    """A clock, and sums that show `stored` only after SETTLE_S."""

    def __init__(self):
        self.now_s, self.stored = 0.0, NOTHING

    def now(self):
        return self.now_s

    async def sleep(self, seconds):
        self.now_s += seconds

    async def total(self, labels, account, *, tight):
        held = self.stored if self.now_s >= SETTLE_S else NOTHING
        return SimpleNamespace(held=[held], reserved=self.reserved([account], tight))


@pytest.mark.parametrize(("sizes", "over"), [([11], {"bucket"}), ([6, 6], {"bucket"}), ([5, 5], set())])
def test_the_last_step_warns_and_only_a_step_in_doubt_waits(sizes, over):
    sums = LateSums()
    quotas = Quotas(SimpleNamespace(env=sums), sums, None, None, AsyncMock())
    sums.reserved = quotas.reserved
    account = LimitedAccount(b"b", "bucket", Limits(10, 0), AsyncMock(), AsyncMock())
    quotas.of = AsyncMock(return_value=SimpleNamespace(limited=[account]))
    for size in sizes:
        sums.stored = sums.stored.plus(Amount(size, 1))
        found = asyncio.run(quotas.release_blocks({("photos", b""): Amount(size, 1)}))
    assert (found, sums.now_s) == (over, SETTLE_S if over else 0)
