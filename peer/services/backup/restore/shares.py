"""Finds the public links and shares that stopped working when a bucket was removed.

They refer to the bucket by id, and a restored bucket has a new id, so they stay dead. The restore command prints how to
create each of them again. Both are `Link` records: a share has a recipient (`link.to`), and a public link has none.
"""

import asyncio
from typing import Final

from peer.base.times import SECOND_US
from peer.identity.accounts.intake import Intake
from peer.identity.accounts.links import MAX_PER_BUCKET as MAX_LINKS_PER_BUCKET
from peer.identity.accounts.records import Link, has_policies
from peer.identity.accounts.service import Accounts
from peer.objects.heads import Bucket
from peer.services.backup.restore.steps import EndedShare, Outcome

SEARCH_TIMEOUT_S: Final = 5.0


async def find_ended_shares(
    accounts: Accounts, name: str, created_us: int, current: Bucket | None, destination: Bucket, now_us: int
) -> Outcome:
    """List the dead links into a removed bucket that are worth creating again in `destination`, the restored bucket.

    `name` and `created_us` identify the removed bucket. `current` is the bucket that has this name now, if any.
    The result's `outcome` is "there" if the list is complete, and "left" if the search gave up."""
    dead_links: list[Link] = []
    recreated_purposes: set[object] = set()
    shares: list[EndedShare] = []
    try:
        async with asyncio.timeout(SEARCH_TIMEOUT_S):
            async for link in accounts.tables.links.each():
                if len(dead_links) + len(recreated_purposes) > MAX_LINKS_PER_BUCKET:
                    return _incomplete(shares)
                still_works = current is not None and link.bucket_id == current.id
                if link.bucket_id == destination.id:
                    recreated_purposes.add(_purpose(link))
                elif link.bucket == name and not still_works:
                    dead_links.append(link)
            for link in dead_links:
                is_for_earlier_bucket = link.created_us < created_us  # one with the same name
                if is_for_earlier_bucket or _purpose(link) in recreated_purposes:
                    continue
                if share := await _describe(accounts, link, destination, now_us):
                    shares.append(share)
    except TimeoutError:
        return _incomplete(shares)
    return Outcome("there", shares=shares)


def _incomplete(shares: list[EndedShare]) -> Outcome:
    return Outcome("left", "there are too many links to look through", shares=shares)


def _purpose(link: Link) -> object:
    """Two links with the same purpose can stand in for each other."""
    return link.user, link.to, link.key, link.version, link.receives


async def _describe(accounts: Accounts, link: Link, destination: Bucket, now_us: int) -> EndedShare | None:
    """Describe a link. Return None if it has expired or is used up, or if its creator could not create it again."""
    # Deleting a link's files makes it expire early. The restore brings them back, so its original expiry time counts.
    files_were_deleted = link.lost_files
    if files_were_deleted:
        link = link.revived()
    # These are None if the creator is deleted or disabled, or the recipient is deleted.
    creator = await accounts.credentials.without_session(link.user, grants=(), link=link)
    recipient = await accounts.shares.name_of(link.to) if link.to else ""
    if recipient is None or creator is None or creator.caller.tenant != destination.tenant:
        return None

    accepts_uploads = link.receives
    upload_bytes_left = Intake.of(link).left if accepts_uploads else 0
    max_downloads, downloads_left = link.most, link.most - link.used  # a maximum of 0 means no limit
    is_used_up = (max_downloads > 0 and downloads_left <= 0) or (accepts_uploads and upload_bytes_left <= 0)
    if is_used_up or link.has_expired(now_us):
        return None
    return EndedShare(
        maker=creator.name,
        key=link.key.decode(errors="replace"),
        is_prefix=link.is_prefix,
        version=link.version,
        to=f"group:{recipient}" if link.to and not link.to.user else recipient,
        edit=link.edit,
        left_s=max(1, (link.until_us - now_us) // SECOND_US) if link.until_us else 0,
        downloads=downloads_left if max_downloads else 0,
        receive=upload_bytes_left,
        password=bool(link.password),
        is_limited=has_policies(link),
        lost_files=files_were_deleted,
    )
