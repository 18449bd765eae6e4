"""Starts work again if a bucket's settings change while it runs, so that its client sees no error (GATE-2)."""

from collections.abc import Awaitable, Callable, Sequence

from atoll.errors import AtollError, Unavailable, UnknownOutcome
from peer.identity.access.facts import Facts
from peer.identity.access.gate import Gate, Permit, separate_permits
from peer.identity.accounts.principal import Principal
from peer.objects.buckets import MAX_CHANGES, BucketChanged
from peer.objects.deletions import Deletion
from peer.objects.store import Deleted


async def restarting[T](work: Callable[[], Awaitable[T]]) -> T:
    """Run `work`, and again after each BucketChanged, up to MAX_CHANGES times."""
    for _ in range(MAX_CHANGES):
        try:
            return await work()
        except BucketChanged:
            continue
    return await work()


async def delete_allowed(
    gate: Gate, sender: Principal, bucket: str, items: Sequence[Deletion], facts: Facts, operation: bytes
) -> list[Deleted | AtollError]:
    """Delete those of `items` that the sender may delete, and return a result for each. If the bucket's rights change,
    the remaining ones are judged again. Read the bucket's present record first (`Gate.offer`)."""

    async def delete(batch: Sequence[Deletion]) -> list[Deleted | AtollError]:
        with separate_permits():
            permits = await gate.offer_deletions(sender, bucket, batch, facts)
            allowed = [(p, item) for p, item in zip(permits, batch, strict=True) if isinstance(p, Permit)]
            wanted = [await permit.narrowed(item) for permit, item in allowed]
            done = iter(await allowed[0][0].deletions.run(bucket, wanted, operation) if allowed else ())
        return [next(done) if isinstance(permit, Permit) else permit for permit in permits]

    results, fruitless = await restarting(lambda: delete(items)), 0
    while fruitless < MAX_CHANGES and any(isinstance(result, BucketChanged) for result in results):
        left = [at for at, result in enumerate(results) if _is_undone(result)]
        try:
            repeated = await delete([items[at] for at in left])
        except AtollError as error:  # the client still has to learn what was deleted
            repeated = [error] * len(left)
        fruitless += all(map(_is_undone, repeated))
        for at, result in zip(left, repeated, strict=True):
            results[at] = result
    return results


def _is_undone(result: Deleted | AtollError) -> bool:
    return isinstance(result, Unavailable) and not isinstance(result, UnknownOutcome)
