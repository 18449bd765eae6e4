"""Faults about restores and webhooks. They name no bucket, because users with few rights see them, too."""

from peer.base.times import iso_time
from peer.base.words import counted
from peer.health.status.faults.advice import Advice
from peer.health.status.faults.fault import Fault, Words

# --- restores


class UnfinishedRestore(Fault):
    closed_buckets: int

    @property
    def _closed(self) -> str:
        return f"{counted(self.closed_buckets, 'bucket') if self.closed_buckets else 'no bucket'} closed"


class Restoring(UnfinishedRestore):
    code = "restoring"
    percent: int

    def words(self) -> Words:
        return Words(f"a restore is {self.percent} % done, with {self._closed}")


class RestoreStopped(UnfinishedRestore):
    code = "restore_stopped"

    def words(self) -> Words:
        return Words(f"a restore has stopped, with {self._closed}")

    def own_advice(self) -> Advice | None:
        return None if self.closed_buckets else Advice(text="Repeat the `atoll backup restore`.")


# --- webhooks that receive notifications, which the API calls targets


class TargetRefusing(Fault):
    code = "target_refusing"
    target: str
    since_us: int
    problem: str
    waiting: int
    oldest_us: int

    def words(self) -> Words:
        since = iso_time(self.since_us)[:19]
        text = f"the target {self.target} has accepted no notification since {since}Z ({self.problem})"
        if self.waiting:
            text += (
                f"; {counted(self.waiting, 'event')} to send, the oldest of {iso_time(self.oldest_us)[:19]}Z"
            )
        return Words(text)

    def own_advice(self) -> Advice:
        return Advice(
            text=f"Repair the webhook, and test it with `atoll target test {self.target}`."
            " Events wait for it for three days."
        )


class EventsDropped(Fault):
    code = "target_refusing"
    target: str
    count: int

    def words(self) -> Words:
        return Words(
            f"the target {self.target} has missed {counted(self.count, 'event')} for good",
            "it took them too slowly",
        )

    def own_advice(self) -> Advice:
        return Advice(
            text=f"Have the program behind {self.target} list its buckets to catch up. This warning ends after a day."
        )
