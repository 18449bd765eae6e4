"""Clients that make conditional writes and count their results, so that the final data can be compared with the answers."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from atoll.client import Client
from atoll.errors import Conflict, UnknownOutcome
from tests.support.cluster.tools import Paced, listing

NUMBER, CLAIMS = "number", "claim/"


class Ledger(Paced):
    """Adds one to a shared number with If-Match, over and over, and creates keys that other clients try to create as well.
    The number must already exist as `0`."""

    def __init__(self, client: Client, bucket: str, who: int) -> None:
        super().__init__(f"ledger {who}")
        self._client, self._bucket, self.who = client, bucket, who
        self.added = 0
        self.claimed: set[str] = set()
        self.refused = 0
        self.doubts: list[str] = []
        """The errors with an unknown outcome: each is an addition or a new key that may or may not have been stored."""

    def _step(self, number: int) -> None:
        self._add()
        self._claim(f"{CLAIMS}{number:06d}")

    def _add(self) -> None:
        """Add one to the shared number, on the condition that no other ledger has changed it since."""
        found = self._client.get(self._bucket, NUMBER)
        number = int(found.read())
        with self._judged():
            self._client.put(self._bucket, NUMBER, b"%d" % (number + 1), if_match=found.info.etag)
            self.added += 1

    def _claim(self, key: str) -> None:
        """Create a key, on the condition that it does not exist."""
        with self._judged():
            self._client.put(self._bucket, key, b"%d" % self.who, if_none_match="*")
            self.claimed.add(key)

    @contextmanager
    def _judged(self) -> Iterator[None]:
        """Count refused writes, and note those whose outcome is unknown."""
        try:
            yield
        except Conflict:
            self.refused += 1
        except UnknownOutcome as doubt:
            self.doubts.append(str(doubt))


def check_ledgers(client: Client, bucket: str, ledgers: Sequence[Ledger]) -> None:
    """Check that every acknowledged addition counts once and every acknowledged key has its creator's number. Anything
    beyond that must be explained by writes with an unknown outcome."""
    for ledger in ledgers:
        assert ledger.failure is None, f"a conditional write failed: {ledger.failure!r}"
    doubts = sum(len(ledger.doubts) for ledger in ledgers)
    added = sum(ledger.added for ledger in ledgers)
    found = int(client.get(bucket, NUMBER).read())
    owners = {key: ledger.who for ledger in ledgers for key in ledger.claimed}
    assert len(owners) == sum(len(ledger.claimed) for ledger in ledgers), "two were told that a key is theirs"
    keys = {entry.key for entry in listing(client, bucket, CLAIMS)}
    assert owners.keys() <= keys, "a claimed key is gone"
    assert 0 <= (found - added) + (len(keys) - len(owners)) <= doubts, (found, added, doubts)
    assert found >= added
    for key, who in owners.items():
        assert client.get(bucket, key).read() == b"%d" % who, key
