"""Plans an import: lists the buckets, estimates their sizes, and finds those that cannot be copied."""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import NamedTuple

from atoll.errors import AtollError, Denied, Invalid, NotFound
from tools.importing.places import Json, Place

MAX_PAGES = 10
"""Planning counts only this many listing pages of 1,000 objects, so that it is fast for large buckets."""
MINIO_OWNER = "02d6176db174dc93cb1b899f7c6078f08654445fe8cf1b6ce98d8855f66bdbf4"
"""The owner id that every MinIO server reports."""


class Amount(NamedTuple):
    """The number of current objects in a bucket, and their bytes."""

    objects: int = 0
    size: int = 0
    whole: bool = True
    """False if the bucket holds more than was counted."""


class Plan(NamedTuple):
    """A source bucket and the bucket that it would be copied into."""

    name: str
    into: str
    amount: Amount = Amount()
    exists: bool = False
    """The target bucket exists already. Objects that clients stored there are kept."""
    problem: str = ""
    """Why the bucket cannot be copied; "" if it can."""


def buckets_of(source: Place) -> list[str]:
    try:
        return sorted(
            bucket["Name"] for page in source.pages("list_buckets") for bucket in page.get("Buckets", ())
        )
    except Denied as error:
        if error.code == "AccessDenied":
            raise Denied(f"{error}; these keys cannot list buckets, so name one", code=error.code) from None
        raise


def need_another(source: Place, target: Place, buckets: Sequence[tuple[str, str, str]]) -> None:
    """Refuse to copy a bucket onto itself. Two stores count as the same if they report the same owner."""
    if any(name == into for name, into, _ in buckets) and owner_of(source) == owner_of(target) != "":
        raise Invalid(
            "--from is the address of this cluster itself; name another store, or another bucket as INTO"
        )


def owner_of(place: Place) -> str:
    """The canonical id of the account; "" if the store omits it, or the request fails."""
    try:
        return str(place.ask("list_buckets").get("Owner", {}).get("ID", ""))
    except AtollError:
        return ""


def first_key(source: Place, bucket: str) -> Json:
    """A response that every key which can import is allowed to get."""
    return source.ask("list_objects_v2", Bucket=bucket, MaxKeys=1, FetchOwner=True)


def server_of(answer: Json) -> str:
    return str(answer.get("ResponseMetadata", {}).get("HTTPHeaders", {}).get("server", ""))


def is_minio(source: Place, bucket: str) -> bool:
    """Also detects MinIO behind a proxy that replaces the Server header."""
    page = first_key(source, bucket)
    return server_of(page).startswith("MinIO") or any(
        entry.get("Owner", {}).get("ID") == MINIO_OWNER for entry in page.get("Contents", ())
    )


def is_seaweedfs(source: Place, bucket: str) -> bool:
    """Also detects SeaweedFS behind a proxy that replaces the Server header: it answers a request for the bucket's
    replication with a listing, which boto3 reads as an empty configuration."""
    try:
        answer = source.ask("get_bucket_replication", Bucket=bucket)
    except Denied, Invalid, NotFound:
        answer = first_key(source, bucket)
    return server_of(answer).startswith("SeaweedFS") or answer.get("ReplicationConfiguration") == {}


def plan(source: Place, target: Place, buckets: Sequence[tuple[str, str, str]], jobs: int) -> list[Plan]:
    """Plan the import of each bucket, given as (name, into, prefix). Changes nothing."""
    with ThreadPoolExecutor(jobs, thread_name_prefix="plan") as pool:
        return list(pool.map(partial(_plan_bucket, source, target), buckets))


def _plan_bucket(source: Place, target: Place, bucket: tuple[str, str, str]) -> Plan:
    name, into, prefix = bucket
    try:
        exists = bucket_exists(target, into)
    except AtollError as error:
        return Plan(name, into, problem=f"{into} cannot be used here: {error}")
    try:
        return Plan(name, into, count_objects(source, name, prefix), exists)
    except AtollError as error:
        return Plan(name, into, exists=exists, problem=f"it cannot be read: {error}")


def bucket_exists(target: Place, bucket: str) -> bool:
    try:
        target.ask("get_bucket_location", Bucket=bucket)  # not HEAD, whose errors have no message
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


def count_objects(source: Place, bucket: str, prefix: str) -> Amount:
    objects = size = 0
    for page in islice(source.pages("list_objects_v2", Bucket=bucket, Prefix=prefix), MAX_PAGES):
        entries = page.get("Contents", ())
        objects += len(entries)
        size += sum(entry["Size"] for entry in entries)
    return Amount(objects, size, whole=not page.get("IsTruncated"))
