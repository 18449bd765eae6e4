"""Finds the links and shares that ended when a bucket was removed. A restored bucket has a new id, so they stay dead."""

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

SEARCH_S: Final = 5.0


async def ended_shares(
    accounts: Accounts, name: str, created_us: int, present: Bucket | None, destination: Bucket, now_us: int
) -> Outcome:
    """Those that would still work, and that their makers could repeat in `destination` but have not.

    `created_us`: of the bucket `name` in the backup. `present`: what has its name now."""
    dead, live, shares = list[Link](), set[object](), list[EndedShare]()
    with suppress(TimeoutError):
        async with asyncio.timeout(SEARCH_S):
            async for link in accounts.tables.links.each():
                if len(dead) + len(live) > INTO_MOST:
                    raise TimeoutError
                if link.bucket_id == destination.id:
                    live.add(_purpose(link))
                elif link.bucket == name and not (present and present.id == link.bucket_id):
                    dead.append(link)
            for link in dead:
                is_due = link.created_us >= created_us and _purpose(link) not in live
                if is_due and (share := await _described(accounts, link, destination, now_us)):
                    shares.append(share)
            return Outcome("there", shares=shares)
    return Outcome("left", "there are too many links to look through", shares=shares)


def _purpose(link: Link) -> object:
    return link.user, link.to, link.key, link.version, link.receives


async def _described(accounts: Accounts, link: Link, destination: Bucket, now_us: int) -> EndedShare | None:
    lost_files = link.lost_files
    link = link.revived() if lost_files else link
    maker = await accounts.credentials.without_session(link.user, (), link)
    whom = await accounts.shares.name_of(link.to) if link.to else ""
    receive = Intake.of(link).left if link.receives else 0
    is_over = link.has_expired(now_us) or 0 < link.most <= link.used or (link.receives and receive <= 0)
    if is_over or whom is None or maker is None or maker.caller.tenant != destination.tenant:
        return None
    return EndedShare(
        maker=maker.name,
        key=link.key.decode(errors="replace"),
        is_prefix=link.is_prefix,
        version=link.version,
        to=f"group:{whom}" if link.to and not link.to.user else whom,
        edit=link.edit,
        left_s=link.until_us and max(1, (link.until_us - now_us) // SECOND_US),
        downloads=link.most and link.most - link.used,
        receive=receive,
        password=bool(link.password),
        is_limited=has_policies(link),
        lost_files=lost_files,
    )
