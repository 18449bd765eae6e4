"""What an import would copy: the buckets of a store, how much they hold, and which ones cannot be copied."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

from peer.errors import AtollError, Denied, Invalid, NotFound
from tools.importing.places import Place

PAGES_MOST = 10
"""Pages of a bucket's listing that are counted, 1,000 objects each. The limit keeps planning fast for large buckets."""
MINIO = "02d6176db174dc93cb1b899f7c6078f08654445fe8cf1b6ce98d8855f66bdbf4"
"""The owner that every MinIO names."""


class Amount(NamedTuple):
    """The number of current objects in a bucket, and their bytes."""

    objects: int = 0
    size: int = 0
    whole: bool = True
    """False if the bucket holds more than was counted."""


class Planned(NamedTuple):
    """A source bucket and the bucket that it would be copied into."""

    name: str
    into: str
    amount: Amount = Amount()
    exists: bool = False
    """The target bucket exists already. Objects that clients stored there are kept."""
    problem: str = ""
    """Why the bucket cannot be copied; "" if it can."""


def buckets_of(source: Place) -> list[str]:
    """The sorted names that ListBuckets returns for the source's credentials. Raises AtollError."""
    try:
        return sorted(bucket["Name"] for bucket in source.ask("list_buckets").get("Buckets", ()))
    except Denied as error:
        if error.code == "AccessDenied":
            raise Denied(f"{error}; these keys cannot list buckets, so name one", code=error.code) from None
        raise


def need_another(source: Place, target: Place, buckets: Sequence[tuple[str, str, str]]) -> None:
    """Raises Invalid if a bucket would be copied into itself, because source and target are the same store. `buckets`:
    (name, into, prefix) of each. The stores count as the same if `owner_of` gives the same id for both."""
    if any(name == into for name, into, _ in buckets) and owner_of(source) == owner_of(target) != "":
        raise Invalid(
            "--from is the address of this cluster itself; name another store, or another bucket as INTO"
        )


def owner_of(place: Place) -> str:
    """The id of the account that owns the buckets; "" if the store does not tell, or the request fails. Two addresses
    with the same id are assumed to belong to the same store."""
    try:
        return str(place.ask("list_buckets").get("Owner", {}).get("ID", ""))
    except AtollError:
        return ""


def is_minio(source: Place, bucket: str) -> bool:
    """Whether the store is MinIO, also behind a proxy that replaces the header Server. Raises AtollError."""
    page = source.ask("list_objects_v2", Bucket=bucket, MaxKeys=1, FetchOwner=True)
    server = page["ResponseMetadata"]["HTTPHeaders"].get("server", "")
    return server.startswith("MinIO") or any(
        one.get("Owner", {}).get("ID") == MINIO for one in page.get("Contents", ())
    )


def plan(source: Place, target: Place, buckets: Sequence[tuple[str, str, str]], jobs: int) -> list[Planned]:
    """Plan the import of each bucket, given as (name, into, prefix). Changes nothing."""
    with ThreadPoolExecutor(jobs, thread_name_prefix="plan") as pool:
        return list(pool.map(partial(_planned, source, target), buckets))


def _planned(source: Place, target: Place, bucket: tuple[str, str, str]) -> Planned:
    """Plan the import of one bucket. An error becomes the plan's `problem`."""
    name, into, prefix = bucket
    try:
        exists = is_there(target, into)
    except AtollError as error:
        return Planned(name, into, problem=f"{into} cannot be used here: {error}")
    try:
        return Planned(name, into, count(source, name, prefix), exists)
    except AtollError as error:
        return Planned(name, into, exists=exists, problem=f"it cannot be read: {error}")


def is_there(target: Place, bucket: str) -> bool:
    """Whether the target has this bucket. Raises AtollError for any error other than "not found", for example if the
    name is not allowed or the bucket belongs to another user."""
    try:
        target.ask("get_bucket_location", Bucket=bucket)  # an error of HEAD has no message
    except NotFound:
        return False
    except Denied as error:
        if error.code != "AccessDenied":
            raise
        raise Denied(
            f"this key may not use the bucket {bucket} in Atoll; use a key of its tenant, or import under another name",
            code=error.code,
        ) from error
    return True


def count(source: Place, bucket: str, prefix: str) -> Amount:
    """Count the current objects below `prefix` and their bytes, on at most `PAGES_MOST` pages of the listing. `whole`
    is False if there are more. Raises AtollError."""
    objects = size = 0
    asked = {"Bucket": bucket, "Prefix": prefix}
    for _ in range(PAGES_MOST):
        page = source.ask("list_objects_v2", **asked)
        found = page.get("Contents", ())
        objects += len(found)
        size += sum(one["Size"] for one in found)
        if not page.get("IsTruncated") or "NextContinuationToken" not in page:
            return Amount(objects, size)
        asked["ContinuationToken"] = page["NextContinuationToken"]
    return Amount(objects, size, whole=False)
