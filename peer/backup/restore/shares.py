"""Finds the public links and shares that stopped working when a bucket was removed.

They refer to the bucket by id, and a restored bucket has a new id, so they stay dead. The restore command prints how to
create each of them again.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from peer.accounts.intake import Intake
from peer.accounts.links import INTO_MOST
from peer.accounts.records import Link, has_policies
from peer.accounts.service import Accounts
from peer.backup.restore.steps import EndedShare, Outcome
from peer.base.times import SECOND_US
from peer.objects.heads import Bucket

SEARCH_TIMEOUT_S: Final = 5.0


async def find_ended_shares(
    accounts: Accounts, name: str, created_us: int, current: Bucket | None, destination: Bucket, now_us: int
) -> Outcome:
    """Return those that would still be valid, and that their creators could recreate in `destination` but have not.

    `name` and `created_us` identify the bucket in the backup. `current` is the bucket that has this name now."""
    dead_links, recreated, shares = list[Link](), set[object](), list[EndedShare]()
    with suppress(TimeoutError):
        async with asyncio.timeout(SEARCH_TIMEOUT_S):
            async for link in accounts.tables.links.each():
                if len(dead_links) + len(recreated) > INTO_MOST:
                    raise TimeoutError
                if link.bucket_id == destination.id:
                    recreated.add(_purpose(link))
                elif link.bucket == name and not (current and current.id == link.bucket_id):
                    dead_links.append(link)
            for link in dead_links:
                # An older link belonged to an earlier bucket with the same name.
                is_missing = link.created_us >= created_us and _purpose(link) not in recreated
                if is_missing and (share := await _describe(accounts, link, destination, now_us)):
                    shares.append(share)
            return Outcome("there", shares=shares)
    return Outcome("left", "there are too many links to look through", shares=shares)


def _purpose(link: Link) -> object:
    """Two links with the same purpose can stand in for each other."""
    return link.user, link.to, link.key, link.version, link.receives


async def _describe(accounts: Accounts, link: Link, destination: Bucket, now_us: int) -> EndedShare | None:
    """Return None if the link has expired or is used up, or if its creator could not recreate it."""
    lost_files = link.lost_files
    link = link.revived() if lost_files else link
    creator = await accounts.credentials.without_session(link.user, (), link)
    recipient = await accounts.shares.name_of(link.to) if link.to else ""
    upload_allowance = Intake.of(link).left if link.receives else 0
    # `link.most` is the limit of downloads, or 0.
    has_ended = (
        link.has_expired(now_us) or 0 < link.most <= link.used or (link.receives and upload_allowance <= 0)
    )
    if has_ended or recipient is None or creator is None or creator.caller.tenant != destination.tenant:
        return None
    return EndedShare(
        maker=creator.name,
        key=link.key.decode(errors="replace"),
        is_prefix=link.is_prefix,
        version=link.version,
        to=f"group:{recipient}" if link.to and not link.to.user else recipient,
        edit=link.edit,
        left_s=link.until_us and max(1, (link.until_us - now_us) // SECOND_US),
        downloads=link.most and link.most - link.used,
        receive=upload_allowance,
        password=bool(link.password),
        is_limited=has_policies(link),
        lost_files=lost_files,
    )
