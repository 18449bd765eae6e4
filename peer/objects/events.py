"""The queue of bucket notifications. It has a row for each change of an object that matches a rule of its bucket.

No transaction covers two registers. So the row of an event is written before the object's head changes, and says afterwards
whether the change happened:

    announced    The row is durable on a majority. Now the head may change.
    done         The head has changed. The row may be sent, and is deleted when the target has accepted it.

EVENT-1  Before a head that matches a rule is accepted, the row of its event is chosen. So no acknowledged change lacks its
    event, whichever peers die.
EVENT-2  An event has a **place**, a ballot that its coordinator issued. The new head is accepted only if the ballot of the
    old one is below the place, and only under a ballot above the place. So the events of a key, sorted by place, have the
    order of its heads, whatever clocks say. If another change was faster, the event is announced again at a higher place.
EVENT-3  If the coordinator of an announced row is silent, the row is settled by the head
    (`peer.services.notifications.settling`). First the present head is accepted again, above the place. By EVENT-2 the
    announced change cannot happen after that. If it happened before, the history of the head names its operation. That
    history is short. So the row names earlier operations and their digest, and while those are in the history, no later one
    was dropped. On a busy key they soon are not, so a done row keeps the history as its change left it. If the outcome
    still cannot be known, the event is sent as **unconfirmed**.
EVENT-4  All events of one key for one target lie in one **lane**, which one peer at a time reads and sends
    (`peer.services.notifications.sender`).

A bucket without rules has no rows here, and its writes cost nothing extra. With rules, a write needs a read and one more
change of a register before the head changes, and another change after the client was answered.

    row key      table SYSTEM, space EVENTS, lane as shard | name of the target | 00 | place 20
    payload      the fields of `Event`
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

import msgpack

from atoll.errors import AtollError, Unavailable, UnknownOutcome
from peer.base.requestid import CURRENT
from peer.objects import callers
from peer.objects.heads import NEVER, Bucket, Head, fields_in
from peer.objects.notifications import CREATED, DELETE, EXPIRED, MARKER, REMOVED, RULES, rules_of
from peer.objects.versions.history import Version
from peer.replication.ballot import BALLOT_BYTES, NONE
from peer.replication.keys import SYSTEM, Space
from peer.replication.registers.coordinator import Assign, Current, Forgotten, Keep
from peer.replication.replica import Replica
from peer.replication.value import last_operations, operations_since, without_payload

log = logging.getLogger(__name__)

CLIENT: Final = "client"
"""The optional field of an event with the IP address of the client that changed the object."""
BY_ROOT: Final = "root"
"""The optional field, always true, of an event whose change the root key made."""
AFTER: Final = "after"
"""The optional field with the `last_operations` of the head before the announcement (EVENT-3)."""
HISTORY: Final = "history"
"""The optional field of a done event with the value that its change made, `without_payload` (EVENT-3)."""
UNCONFIRMED: Final = "unconfirmed"
"""The optional field, always true, of an event whose change may not have happened (EVENT-3)."""
EVENTS_ID: Final = (16).to_bytes(8, "big")
LANES: Final = 64
ANNOUNCED, DONE = 1, 2
TRIES: Final = 32
"""How often an event is announced again because other peers change the key."""
WRITE_S: Final = 10.0
"""The deadline for writing a row; the sender might miss a later one. A change of a new row takes less, even with LINK-6."""
WRITE_TRIES: Final = 3
"""How many rows are written for one announcement if they are late, as after a pause of this process."""
MAX_CLOSING: Final = 256
"""How many rows may be updated at a time after their clients were answered. Beyond that, requests wait for the update."""


class Event(NamedTuple):
    state: int
    kind: str
    """S3's name for the change, such as `s3:ObjectCreated:Put`."""
    operation: bytes
    """The id of the change in the head's history; b"" if a version was removed, or got other tags or another ACL."""
    time_us: int
    bucket: str
    bucket_id: bytes
    tenant: bytes
    key: bytes
    version: str
    """The version id; "" in a bucket that never kept versions."""
    size: int
    etag: str
    content_type: str
    rule: str
    """The id of the rule that matched."""
    user: bytes
    """The user who changed the object; b"" for the root key, for unsigned requests and for peers themselves."""
    request: str
    more: dict[str, Any] | None = None

    @property
    def after(self) -> bytes | None:
        """None if no head changes, or a peer up to 0.31.1 wrote the row."""
        return (self.more or {}).get(AFTER)

    @property
    def history(self) -> bytes | None:
        return (self.more or {}).get(HISTORY)

    def done(self, more: dict[str, Any]) -> Event:
        """This event in the state DONE, with further optional fields."""
        return self._replace(state=DONE, more={**(self.more or {}), **more} or None)

    def encode(self) -> bytes:
        return bytes(msgpack.packb((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> Event:
        return Event(*fields_in(payload, (len(Event._fields) + 1,), "the row of an event"))


def events_space(partition_power: int) -> Space:
    """The key space of all events. Its shards are the lanes."""
    return Space(SYSTEM, EVENTS_ID, LANES, partition_power)


def column_of(target: str, place: bytes = b"") -> bytes:
    """Return what follows the lane in the row key of an event; without `place`, the prefix of all rows of this target."""
    return target.encode() + b"\0" + place


def place_in_row(row: bytes) -> bytes:
    return row[-BALLOT_BYTES:]


def is_removal(event: Event) -> bool:
    return event.kind.startswith((REMOVED, EXPIRED))


class Events:
    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self.closing = 0

    def of(self, known: Bucket, key: bytes, operation: bytes = b"", how: str = "") -> Announcement | None:
        """Return an announcement for one change; None if the bucket has no rules. Rules are matched later."""
        if known.more is None or RULES not in known.more:
            return None
        return Announcement(self, known, key, operation, how)

    async def removing(
        self, known: Bucket, key: bytes, version: str, remove: Callable[[], Awaitable[Head | None]]
    ) -> Head | None:
        """Call `remove`, and queue an event if it returns a removed version."""
        return await self._around(
            known, key, f"{_removal_family()}:{DELETE}", version, remove, lambda gone: gone
        )

    async def describing(
        self, known: Bucket, key: bytes, kind: str, version: str, change: Callable[[], Awaitable[Version | None]]
    ) -> Version | None:  # fmt: skip
        """Call `change`, which updates a version's properties, and queue an event even if no value differs. `version`
        is "" for the current one. An empty `kind` queues nothing."""
        return await self._around(known, key, kind, version, change, _updated_head)

    async def _around[T](
        self, known: Bucket, key: bytes, kind: str, version: str, change: Callable[[], Awaitable[T]],
        changed: Callable[[T], Head | None],
    ) -> T:  # fmt: skip
        """Run a change that commits no new head; `changed` extracts the affected version from its result. If the event
        cannot be stored first, this raises and the change is not made."""
        announcement = self.of(known, key)
        if announcement is None or not announcement.fits(kind):
            return await change()
        head = known.objects(self.replica.epoch.partition_power).row_key(key)
        current = await self.replica.registers.read(head, gate=known.generation)
        try:
            await announcement.announce_change(kind, version, current.ballot)
            done = await change()
        except UnknownOutcome:
            raise  # the row is settled later
        except AtollError:
            await announcement.close(False)
            raise
        await announcement.close_with(changed(done))
        return done


class Announcement:
    """The event of one change, from its announcement until the outcome of the change is known."""

    def __init__(self, events: Events, known: Bucket, key: bytes, operation: bytes, how: str) -> None:
        self._events = events
        self._registers = events.replica.registers
        self._env = events.replica.env
        self._known = known
        self._key = key
        self._client_operation = operation
        self._how = how
        self._above = NONE
        self._after = b""  # the `last_operations` that were seen in the head
        self._tries = 0
        self._row = b""
        self._event: Event | None = None
        self._replaces = False
        self._done_fields: dict[str, Any] = {}
        self.operation = operation
        """The id under which the head must be changed, so that its history names the change."""

    def fits(self, kind: str) -> str:
        """Return the target that gets events of this kind for the key; "" if there is none."""
        return next((rule.target for rule in rules_of(self._known) if rule.fits(kind, self._key)), "")

    async def around[T](self, change: Callable[[], Awaitable[T]]) -> T:
        """Run `change` and record its outcome. It must call `announce`, and check `is_late` before it proposes a head."""
        try:
            done = await change()
        except AtollError as error:
            # If the change may have happened, the row is settled later, as if this peer had died.
            if isinstance(error, Forgotten) or not isinstance(error, UnknownOutcome):
                await self.close(False)
            raise
        await self.close(self._replaces)
        return done

    async def announce(self, head: Head | None) -> bytes:
        """Store the event's row (EVENT-1) and set `operation`. Return its place, or NONE if no rule matches. An earlier
        row is replaced if its kind, version or place is outdated."""
        removed = head is None or head.is_marker
        family = _removal_family() if removed else CREATED
        kind = f"{family}:{(DELETE if head is None else MARKER) if removed else self._how}"
        version = "" if head is None or self._known.versioning == NEVER else head.version
        event = self._event
        if event is not None and (event.kind, event.version) == (kind, version) and self._place > self._above:
            return self._place
        if event is None and not self.fits(kind):
            return NONE
        await self.close(False)
        if not self._tries:
            row = self._known.objects(self._events.replica.epoch.partition_power).row_key(self._key)
            old = await self._registers.peek(row, gate=self._known.generation)  # `is_late` checks it
            self._above, self._after = old.ballot, last_operations(old.value, with_digest=True)
        self._tries += 1
        if self._tries > TRIES:
            raise Unavailable(
                "other requests keep changing this key; slow down and try again", code="SlowDown"
            )
        details = (0, "", "") if head is None else (head.size, head.etag, head.content_type)
        self.operation = self._client_operation or self._env.rng.getrandbits(64).to_bytes(8, "big")
        return await self._write(kind, self.operation, version, details)

    async def announce_change(self, kind: str, version: str, above: bytes) -> None:
        """Announce a change that commits no new head. A rule must match `kind`. `above`: the current head's ballot."""
        self._above = above
        await self._write(kind, b"", version, (0, "", ""))

    async def close_with(self, head: Head | None) -> None:
        """Close an event from `announce_change` with the affected version; None drops the event. Call this before
        answering the client, because such an event cannot be settled reliably later."""
        if self._event is not None and head is not None and not is_removal(self._event):
            version = "" if self._known.versioning == NEVER else head.version
            self._event = self._event._replace(
                version=version, size=head.size, etag=head.etag, content_type=head.content_type
            )
        await self.close(head is not None, anew=True)

    async def _write(self, kind: str, operation: bytes, version: str, details: tuple[int, str, str]) -> bytes:
        """Store a new row and return its place. `details`: size, ETag and content type. The row may exist after an error."""
        known, key, caller = self._known, self._key, callers.user()
        rule = next(rule for rule in rules_of(known) if rule.fits(kind, key))
        more: dict[str, Any] = {AFTER: self._after} if operation else {}
        if address := callers.ADDRESS.get():
            more[CLIENT] = address
        if callers.CALLER.get().is_root:
            more[BY_ROOT] = True
        event = Event(
            ANNOUNCED, kind, operation, self._env.wall_us(), known.name, known.id, known.tenant, key, version, *details,
            rule.id, caller, CURRENT.get(), more or None,
        )  # fmt: skip
        space = events_space(self._events.replica.epoch.partition_power)
        queue = space.prefix(space.shard_of(known.id + key)) + column_of(rule.target)
        for _ in range(WRITE_TRIES):
            began_s = self._env.now()  # not `Env.awake`: the sender does not know of this peer's pauses
            place = self._registers.clock.next(self._above)
            try:
                await self._registers.change(queue + place, lambda _: Assign(event.encode()))
            except UnknownOutcome as error:
                log.info("the event of a change may not have been stored: %s", error)
                raise Unavailable("nothing changed, because its event was not stored; try again") from error
            self._event, self._row = event, queue + place
            if self._env.now() <= began_s + WRITE_S:  # EVENT-4
                return place
            await self.close(False)
        raise Unavailable("nothing changed, because its event was stored too late; try again")

    @property
    def _place(self) -> bytes:
        return place_in_row(self._row)

    def is_late(self, current: Current, wanted: Assign) -> bool:
        """Whether the event must be announced again before `wanted` replaces `current` (EVENT-2, EVENT-3). If not, record
        whether there is anything to report: deleting a missing object has no event, unless it leaves a delete marker."""
        if self._event is None:
            return False
        newest = max(current.ballot, current.floor)
        if self._place <= newest or operations_since(current.value, self._event.after or b"") is None:
            self._above = max(newest, self._place)
            self._after = last_operations(current.value, with_digest=True)
            return True
        self._replaces = self._replaces or current.payload is not None or wanted.payload is not None
        return False

    def made(self, value: bytes) -> None:
        """Note the head's value that this change made; b"" if it is not known."""
        self._done_fields = {HISTORY: without_payload(value)} if value else {}

    def done_before(self) -> None:
        """Note that an earlier request made the same change and reported it, so this event is dropped."""
        self._replaces = False

    async def close(self, happened: bool, *, anew: bool = False) -> None:
        """Mark the row as done or delete it, normally in the background. If that fails, the row is settled later. With
        `anew`, wait for the update, and mark the row as done even if it was settled meanwhile."""
        event, row = self._event, self._row
        if event is None:
            return
        self._event = None
        self._events.closing += 1
        if anew or self._events.closing > MAX_CLOSING:
            await self._close(row, event, happened, anew)
        else:
            self._env.spawn(self._close(row, event, happened, anew), "event")

    async def _close(self, row: bytes, event: Event, happened: bool, anew: bool) -> None:
        announced = event.encode()
        wanted = Assign(event.done(self._done_fields).encode() if happened else None)

        def judge(current: Current) -> Assign | type[Keep]:
            return wanted if current.payload == announced or (anew and happened) else Keep

        try:
            await self._registers.change(row, judge)
        except AtollError as error:
            log.info("the event of a change is settled later: %s", error)
        finally:
            self._events.closing -= 1


def _updated_head(version: Version | None) -> Head | None:
    return None if version is None or version.head.is_marker else version.head


def _removal_family() -> str:
    return EXPIRED if callers.CALLER.get() is callers.SYSTEM else REMOVED
