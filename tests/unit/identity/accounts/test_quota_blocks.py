"""A coordinator's block holds only for the limits under which it was granted."""

from peer.identity.accounts.quotas.enforcement import Ledger
from peer.identity.accounts.quotas.usage import Amount
from peer.identity.accounts.records import Limits


def test_a_lowered_limit_ends_the_block():
    ledger, one_object = Ledger(), Amount(0, 1)
    ledger.free = Amount(0, 10)
    assert ledger.take(one_object, Limits(0, 100), 0.0)
    assert ledger.take(one_object, Limits(0, 100), 0.0)
    assert not ledger.take(one_object, Limits(0, 2), 0.0)
