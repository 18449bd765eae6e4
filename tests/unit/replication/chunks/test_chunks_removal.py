"""One peer's store frees a chunk's bytes only when nothing needs them, and that is durable (CHUNK-5, CHUNK-7)."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from unittest.mock import Mock, patch

import pytest

from atoll.errors import Full
from peer.replication.chunks.rows import chunk_key
from peer.replication.env import durable
from tests.support.replication.chunks import SMALL, Store, name_of, simulate_stores
from tests.support.replication.world import POWER, SimPeers

NAME = name_of(SMALL)
KEY = chunk_key(NAME, POWER)
FIRST, SECOND = b"attempt1", b"attempt2"


def with_a_chunk(story: Callable[[Store], Awaitable[None]]) -> None:
    """The store has SMALL with the reference FIRST, and must still have it in the end."""

    async def scenario(world: SimPeers, a: Store) -> None:
        await durable(a.peer.env, partial(a.chunks.store.commit, NAME, await a.append(SMALL), FIRST, b"back"))
        await story(a)
        await asyncio.sleep(1)
        assert a.holds(NAME) and a.files.states(NAME).count("named") == 1

    simulate_stores(scenario, peers=1)


@pytest.mark.parametrize("how", ["orphan", "handed over", "delivered"])
def test_a_reference_that_is_being_committed_keeps_the_chunk(how: str) -> None:
    async def story(a: Store) -> None:
        store = a.chunks.store
        await durable(a.peer.env, partial(store.drop, [KEY + FIRST]))
        store.refer(NAME, SECOND, b"back", Mock())
        if how == "delivered":
            store.drop_delivered(KEY + FIRST)
        else:
            store.remove(KEY, Mock(), None if how == "orphan" else [FIRST])

    with_a_chunk(story)


@pytest.mark.parametrize("how", ["handed over", "delivered"])
def test_a_further_reference_keeps_a_chunk_that_others_have_taken(how: str) -> None:
    async def story(a: Store) -> None:
        store = a.chunks.store
        await durable(a.peer.env, partial(store.refer, NAME, SECOND, b"back"))
        if how == "delivered":
            store.drop_delivered(KEY + FIRST)
        else:
            store.remove(KEY, Mock(), [FIRST])

    with_a_chunk(story)


def test_a_chunk_whose_row_is_being_committed_is_not_removed() -> None:
    """A second removal would also delete a row that a put commits in between."""

    async def story(a: Store) -> None:
        store, answers = a.chunks.store, []
        await durable(a.peer.env, partial(store.drop, [KEY + FIRST]))
        store.lock(NAME)
        for references in (None, [FIRST]):
            store.remove(KEY, answers.append, references)
        assert answers == [None, None]

    with_a_chunk(story)


def test_the_bytes_stay_if_their_row_cannot_be_deleted() -> None:
    async def story(a: Store) -> None:
        with patch.object(a.rows, "commit", lambda _, done: done(Full("full"))):
            a.chunks.store.remove(KEY, Mock(), [FIRST])

    with_a_chunk(story)


def test_an_owner_needs_a_copy_if_it_lacks_the_bytes_or_a_reference() -> None:
    """A former owner deletes its copy when no owner needs one."""

    async def story(a: Store) -> None:
        store = a.chunks.store
        assert store.needs_no_copy(KEY, [FIRST]) and not store.needs_no_copy(KEY, [FIRST, SECOND])
        store.damage.quarantine(NAME, store.find(NAME))
        await asyncio.sleep(1)
        assert not store.needs_no_copy(KEY, [FIRST])
        store.commit(NAME, await a.append(SMALL), FIRST, b"back", Mock())

    with_a_chunk(story)


def test_a_report_about_another_record_of_the_chunk_does_not_change_its_row() -> None:
    """CHUNK-3: a read finds a replaced record damaged, or an adoption finds a second one."""

    async def story(a: Store) -> None:
        store, other = a.chunks.store, await a.append(SMALL)
        extent = store.find(NAME)
        store.damage.quarantine(NAME, other)
        store.damage.adopt(NAME, other, Mock())
        await asyncio.sleep(1)
        assert store.find(NAME) == extent
        a.files.abandon(other)

    with_a_chunk(story)


def test_a_fallback_that_has_become_an_owner_keeps_a_delivered_chunk() -> None:
    async def story(a: Store) -> None:
        for listener in a.chunks.hints.on_chunk_delivered:
            listener(a.peer.id, KEY + FIRST)

    with_a_chunk(story)
