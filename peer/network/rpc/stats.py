"""What the peer port counts, for /metrics and `atoll status`: one object of plain integers for each process.

They are counted on the loop thread; the threads of bulk transfers count theirs under a lock.
"""

from dataclasses import dataclass, field


@dataclass(slots=True)
class Stats:
    """Counters since the start; fields that say "now" or "open" are present numbers."""

    dials: int = 0
    dial_failures: int = 0
    accepted: int = 0  # inbound connections that passed handshake and hello
    strangers: int = 0  # now: connections accepted whose hello has not arrived
    strangers_timed_out: int = 0
    strangers_dropped: int = 0  # closed at once, because there were too many
    wrong_key: int = 0
    refused: dict[str, int] = field(default_factory=dict)  # inbound hellos refused, by code
    malformed: int = 0  # connections ended because the other side broke the protocol
    links: int = 0  # call links open now
    calls: int = 0
    calls_timed_out: int = 0
    calls_overloaded: int = 0  # failed at once: too many in flight or the write buffer full
    calls_lost: int = 0  # failed because their connection was lost
    requests: int = 0  # inbound
    bytes_in: int = 0  # call links
    bytes_out: int = 0
    writes: int = 0  # one per link and loop turn
    bulk_calls: int = 0
    bulk_dials: int = 0
    bulk_dial_failures: int = 0
    bulk_timed_out: int = 0
    bulk_failed: int = 0
    bulk_bytes_in: int = 0  # by transfers that this process began; failed ones are not counted
    bulk_bytes_out: int = 0
    bulk_connections: int = 0  # inbound connections open now, each with its thread
    bulk_served: int = 0
    bulk_served_in: int = 0
    bulk_served_out: int = 0
    exchanges: int = 0
    exchanges_served: int = 0

    def failures(self) -> int:
        """Grows with each call or transfer that the network may have failed."""
        return self.calls_timed_out + self.calls_lost + self.bulk_timed_out + self.bulk_failed

    def refuse(self, code: str) -> None:
        """Count an inbound hello that was refused with this code."""
        self.refused[code] = self.refused.get(code, 0) + 1
