"""The queue of news to pass on. News that were sent least often go first, and among these the newest.

Newer news about a member replace older news about it. So the queue has at most one message for each member, and never
more than `most`. Each message is sent a limited number of times and then removed.
"""

# No message is shorter, so with less room the search ends.
_LEAST_BYTES = 24
# Among news that were sent equally often, the search ends after so many in a row that are too long for the room left.
_LOOK = 16


class Broadcasts:
    """Encoded messages, keyed by the member that they are about, at most `most` of them. News about `own`, this member,
    always go first.

    Only a member's own answer ends an accusation against it, so that answer must not wait behind other news.
    """

    def __init__(self, own: str, most: int) -> None:
        self._own = own
        self._most = most
        self._tiers: list[dict[str, bytes]] = [{}]  # index: how often sent; each from oldest to newest
        self._tier_of: dict[str, int] = {}
        self.dropped = 0

    def __len__(self) -> int:
        return len(self._tier_of)

    def __contains__(self, member: str) -> bool:
        """Whether news about the member with this id are queued."""
        return member in self._tier_of

    def put(self, member: str, message: bytes) -> None:
        """Queue news about `member`, as not sent yet, in place of older news about it. If the queue is full, the oldest
        of the messages that were sent most often is dropped, but never the one about `own`."""
        self.discard(member)
        self._tiers[0][member] = message
        self._tier_of[member] = 0
        if len(self._tier_of) > self._most:
            self._drop_one()

    def discard(self, member: str) -> None:
        """Forget news about `member`, if there are any."""
        tier = self._tier_of.pop(member, None)
        if tier is not None:
            del self._tiers[tier][member]

    def take(self, room: int, limit: int) -> list[bytes]:
        """Choose messages of at most `room` bytes together: first the one about `own`, if it fits, then those sent
        least often. Each counts as sent once more, and leaves the queue after `limit` times."""
        taken: list[bytes] = []
        if not self._tier_of:
            return taken
        moved: list[tuple[int, str]] = []
        own_tier = self._tier_of.get(self._own)
        if own_tier is not None:
            message = self._tiers[own_tier][self._own]
            if len(message) <= room:
                taken.append(message)
                room -= len(message)
                moved.append((own_tier, self._own))
        for number, tier in enumerate(self._tiers):
            too_long = 0
            for member in reversed(tier):
                if room < _LEAST_BYTES or too_long == _LOOK:
                    break
                message = tier[member]
                if len(message) > room:
                    too_long += 1
                elif member != self._own:
                    too_long = 0
                    taken.append(message)
                    room -= len(message)
                    moved.append((number, member))
        for number, member in moved:
            self._move_up(number, member, limit)
        return taken

    def _move_up(self, number: int, member: str, limit: int) -> None:
        """Count the message about `member`, sent `number` times so far, as sent once more. Remove it after `limit`
        times."""
        message = self._tiers[number].pop(member)
        number += 1
        if number >= limit:
            del self._tier_of[member]
            return
        if number == len(self._tiers):
            self._tiers.append({})
        self._tiers[number][member] = message
        self._tier_of[member] = number

    def _drop_one(self) -> None:
        """Remove the oldest of the messages that were sent most often, but never the one about `own`."""
        for tier in reversed(self._tiers):
            for member in tier:
                if member != self._own:
                    self.discard(member)
                    self.dropped += 1
                    return
