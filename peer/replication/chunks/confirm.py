"""Sends and handles CONFIRM: a peer flushes the writes that it answered as *written*, and reports which are durable.

CONFIRM-1  A peer answers *written* only if the sender asks for it. Every other OK means durable.
CONFIRM-2  A peer confirms a write only from its durable rows, and only while the epoch of the write is in force there. It
    adds no reference, because on a fallback that reference would have no hint (CHUNK-6).
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import partial
from typing import NamedTuple

from atoll.errors import AtollError, Full, NotFound, ProtocolError, Refused, Unavailable
from peer.replication.chunks.shared import Shared, failure_of
from peer.replication.chunks.store import FULL_MESSAGE, OtherEpoch
from peer.replication.chunks.timings import BUSY_AFTER_S, MAX_ASKS
from peer.replication.env import Reply, answer_later
from peer.replication.messages import BUSY, Confirm, ConfirmOk, NoRoom, Stale
from peer.replication.quorum import answer_of
from peer.replication.selection import SILENT_S
from peer.storage.records import FRAGMENT_NAME_BYTES, NAME_BYTES

MAX_WRITES = 256  # per message


class Written(NamedTuple):
    """A copy or a fragment that a member has written under the epoch `tag`, with a reference."""

    member: str
    tag: int
    name: bytes
    attempt: bytes


async def confirm_writes(shared: Shared, writes: Iterable[Written]) -> dict[Written, AtollError]:
    """Have the members flush these writes. Return those that are not confirmed, each with the reason."""
    by_member: dict[str, list[Written]] = {}
    for write in writes:
        by_member.setdefault(write.member, []).append(write)
    pages = [
        batch[i : i + MAX_WRITES] for batch in by_member.values() for i in range(0, len(batch), MAX_WRITES)
    ]
    tasks = [shared.env.spawn(confirm_page(shared, page), "confirmation") for page in pages]
    return {write: error for failures in await asyncio.gather(*tasks) for write, error in failures.items()}


async def confirm_page(shared: Shared, writes: Sequence[Written]) -> dict[Written, AtollError]:
    """Confirm up to MAX_WRITES writes of one member, and return the failures. Writes of an earlier epoch fail, but are
    still flushed, so that they can be read."""
    try:
        tag, answer = await _ask(shared, writes[0].member, [(write.name, write.attempt) for write in writes])
    except AtollError as error:
        return dict.fromkeys(writes, error)
    lost = Full(FULL_MESSAGE) if answer.disk_full else NotFound("it has not kept the bytes")
    return {
        write: OtherEpoch(tag) if is_durable else lost
        for write, is_durable in zip(writes, answer.durable, strict=True)
        if not is_durable or write.tag != tag
    }


async def _ask(shared: Shared, member: str, references: list[tuple[bytes, bytes]]) -> tuple[int, ConfirmOk]:
    """Return the tag under which the member answered, and its answer. Retries while it is busy or the epoch changes."""
    ring = shared.ring
    for _ in range(MAX_ASKS):
        tag = ring.tag
        answer = await answer_of(shared.env, shared.send, member, Confirm(tag, references), SILENT_S)
        if isinstance(answer, ConfirmOk):
            if len(answer.durable) != len(references):
                raise Refused("its answer is malformed")
            return tag, answer
        if isinstance(answer, Stale):
            await ring.catch_up(answer.tag)
        if answer != NoRoom(BUSY) and ring.tag == tag:
            raise failure_of(answer)
    raise Unavailable(f"its disk did not flush within {MAX_ASKS * BUSY_AFTER_S:g} s")


def on_confirm(shared: Shared, message: Confirm, reply: Reply[ConfirmOk]) -> None:
    lengths = {len(name) for name, _ in message.references}
    if len(message.references) > MAX_WRITES or lengths - {NAME_BYTES, FRAGMENT_NAME_BYTES}:
        raise ProtocolError(f"CONFIRM: expected up to {MAX_WRITES} names of chunks or fragments")
    answer_later(shared.env, partial(_answer, shared, message), reply, "flush for a confirmation")


async def _answer(shared: Shared, message: Confirm, reply: Reply[ConfirmOk]) -> None:
    store = shared.store
    try:
        async with asyncio.timeout(BUSY_AFTER_S):
            durable = await store.are_durable(message.references)
            if not all(durable):
                flushed = shared.env.future()
                attempts = {attempt for _, attempt in message.references}
                store.flush(partial(flushed.set_result, None), attempts.pop() if len(attempts) == 1 else b"")
                await flushed
                durable = await store.are_durable(message.references)
    except TimeoutError:
        return reply(NoRoom(BUSY))
    tag = shared.ring.tag
    return reply(ConfirmOk(durable, not store.roomy) if tag == message.tag else Stale(tag))
