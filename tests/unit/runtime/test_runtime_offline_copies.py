"""Which copy of a register counts among several stopped disks."""

import pytest

from peer.replication.ballot import BALLOT_BYTES
from peer.replication.value import NEVER_WRITTEN, encode_row, wrap
from peer.runtime.recovery.disks import Copies

STORED, DELETED = wrap(b"head", b"", bytes(8)), wrap(None, b"", bytes(8))


@pytest.mark.parametrize(
    ("older", "newer", "payload"),
    [(STORED, NEVER_WRITTEN, b"head"), (STORED, DELETED, None), (NEVER_WRITTEN, NEVER_WRITTEN, None)],
)
def test_a_deletion_hides_an_older_value_but_a_read_that_found_nothing_does_not(
    older, newer, payload
) -> None:
    def scan_of(ballot: int, value: bytes):
        row = encode_row(b"key", ballot.to_bytes(BALLOT_BYTES, "big"), 0, value)
        return lambda start, end: [(b"key", row)]

    copies = Copies({"former": scan_of(1, older), "present": scan_of(2, newer)}, skips_never_written=True)
    assert copies.register(b"key").payload == payload
