"""A move that a client repeats, because the first attempt copied the object and then died."""

import pytest

from atoll.errors import Invalid, NotFound
from tests.support.objects.encrypted import LONG, SHORT, Encrypted, simulate
from tests.support.objects.world import Body
from tests.support.replication.world import error_of

OPERATION = b"one move"


async def copy_only(it: Encrypted, content: bytes) -> None:
    """Store "from", and do the first half of its move to "to"."""
    await it.put(b"from", content)
    source = await it.a.find("bucket", b"from")
    await it.a.copies.copy(source, "bucket", b"to", operation=OPERATION)


async def repeat(it: Encrypted):
    return await it.b.copies.move(await it.b.find("bucket", b"from"), "bucket", b"to", operation=OPERATION)


@pytest.mark.parametrize("content", [SHORT, LONG], ids=["inline", "chunks"])
def test_a_repeated_move_deletes_the_source_that_was_copied(content: bytes) -> None:
    async def scenario(it: Encrypted) -> None:
        await copy_only(it, content)
        assert (await repeat(it)).removed and await it.get(b"to") == content
        assert isinstance(await error_of(it.get(b"from")), NotFound)

    simulate(scenario, switched_on=False)


@pytest.mark.parametrize(
    ("content", "metadata"), [(SHORT, None), (LONG, {"new": "value"})], ids=["bytes", "metadata"]
)
def test_a_repeated_move_leaves_a_source_that_was_replaced_meanwhile(content: bytes, metadata) -> None:
    """Goal: the retry makes no second copy, so it must not delete the new source. Its answer describes the real copy."""

    async def scenario(it: Encrypted) -> None:
        await copy_only(it, LONG)
        await it.c.put(
            "bucket", b"from", Body(content), size=len(content), content_type="x/y", metadata=metadata
        )
        moved = await repeat(it)
        assert not moved.removed and await it.get(b"from") == content
        assert moved.head == (await it.c.find("bucket", b"to")).head

    simulate(scenario, switched_on=False)


def test_a_move_onto_itself_is_refused() -> None:
    async def scenario(it: Encrypted) -> None:
        await it.put(b"from", SHORT)
        source = await it.a.find("bucket", b"from")
        assert isinstance(await error_of(it.a.copies.move(source, "bucket", b"from")), Invalid)

    simulate(scenario, switched_on=False)
