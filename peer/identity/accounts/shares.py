"""Shares with people: a user or a group of any tenant may view or edit a file or a folder, on behalf of the user who shares.

A share is a `Link` with a `Recipient` and without a token. So it follows a rename, ends with its maker and is backed up as
links are. `peer.identity.access` says what it allows.

PEOPLE-1  No share is cached: a request is admitted by a record that was read for it. So a new share, a change and a
    revocation hold on every peer once they are answered. The index of recipients only says which records to read.
"""

import secrets
from contextlib import suppress
from typing import Final

from atoll.errors import AtollError, Conflict, Invalid, NotFound
from peer.identity.accounts.groups import Groups
from peer.identity.accounts.links import Links, LinkTarget, parse_link_id, recipient_keys
from peer.identity.accounts.named_records import name_key
from peer.identity.accounts.records import EDIT, NEW, TO, Link, Narrowing, Recipient, updated
from peer.identity.accounts.tables import Tables, in_batches
from peer.identity.accounts.tenants import Tenants
from peer.identity.accounts.users import Users
from peer.objects.callers import ID_BYTES, Caller
from peer.objects.heads import Bucket
from peer.replication.env import Env

MAX_PER_RECIPIENT: Final = 100
"""Shares with one user or group in one bucket. Each of their requests for the bucket reads them all."""
MAX_SCANNED: Final = 5000
"""Entries of the index that are read for one user or group."""
MAX_WRONG_NAMES: Final = 30
"""Wrong names of recipients that a user may try in an hour."""


class Shares:
    def __init__(
        self, env: Env, tables: Tables, links: Links, users: Users, groups: Groups, tenants: Tenants
    ) -> None:
        self._env = env
        self._table = tables.links
        self._index = tables.recipients
        self._links = links
        self._users = users
        self._groups = groups
        self._tenants = tenants

    # --- for recipients

    async def to(self, caller: Caller) -> list[Link]:
        """What is shared with a user or its groups. A share that is `moving` may lead elsewhere or have ended: see
        `peer.identity.access.following.received`. Makers are not checked."""
        return await self._read(await self._recipients(caller), b"")

    async def into(self, caller: Caller, bucket: Bucket) -> list[Link]:
        """As `to`, for the shares that lead into one bucket, or are on their way to it."""
        return await self._read(await self._recipients(caller), bucket.id)

    async def _recipients(self, caller: Caller) -> list[Recipient]:
        if not (caller.user and caller.has_record):
            return []
        if (user := await self._users.fresh.get(caller.user)) is None:
            return []
        groups = await in_batches(
            self._groups.fresh.get, [name_key(user.tenant, name) for name in user.groups]
        )
        return [Recipient(user.id), *(Recipient.of_group(group) for group in groups if group)]

    async def _read(self, recipients: list[Recipient], bucket_id: bytes) -> list[Link]:
        entries = await in_batches(lambda to: self._index.all(to.id + bucket_id, MAX_SCANNED), recipients)
        rows = sorted({row_of_share(entry.id) for batch in entries for entry in batch})
        now_us = self._env.wall_us()
        return [
            share
            for share in await in_batches(self._table.get, rows)
            if share is not None
            and share.to in recipients
            and (share.lost_files or not share.has_expired(now_us))  # restored files revive it
            and any(key.startswith(bucket_id, ID_BYTES) for key in recipient_keys(share))
        ]

    # --- for the user who shares

    async def create(
        self, user: bytes, target: LinkTarget, to: Recipient, edit: bool, until_us: int, narrowing: Narrowing
    ) -> Link:
        """Raises Conflict (TooManyLinks)."""
        bucket = target.bucket
        if sum(not one.lost_files for one in await self._read([to], bucket.id)) >= MAX_PER_RECIPIENT:
            raise Conflict(
                f"a user or group has at most {MAX_PER_RECIPIENT} shares in one bucket; revoke some, and share their folder",
                code="TooManyLinks", status=409,
            )  # fmt: skip
        share = Link(
            user, user + secrets.token_bytes(ID_BYTES), b"", bucket.name, bucket.id, target.key, target.is_prefix, "",
            self._env.wall_us(), until_us,
        )  # fmt: skip
        return await self._links.add(updated(share, {TO: to, EDIT: edit, **narrowing.fields}))

    async def find(self, named: str) -> Link | None:
        share = None if (id := parse_link_id(named)) is None else await self._table.get(row_of_share(id))
        return share if share is not None and share.to is not None else None

    async def revoke(self, share: Link) -> None:
        await self._table.delete(row_of_share(share.id))
        with suppress(AtollError):  # the sweep removes them, too
            await in_batches(self._index.delete, recipient_keys(share))

    # --- names of recipients

    async def user_called(self, login: str) -> Recipient:
        """Raises NotFound."""
        user = await self._users.of_login(login)
        if user is None or user.state == NEW:
            raise NotFound(
                f"nobody here has the name or e-mail address {login[:80]!r}; ask the person for the exact one",
                code="NoSuchUser",
            )
        return Recipient(user.id)

    async def group_called(self, named: str, own_tenant: bytes) -> Recipient:
        """`named`: TENANT/NAME, or the NAME of a group of `own_tenant`. The error does not say which part is wrong."""
        of, slash, name = (part.strip() for part in named.rpartition("/"))
        try:
            tenant = (await self._tenants.find(of)).id if slash else own_tenant
            return Recipient.of_group(await self._groups.get(tenant, name))
        except NotFound, Invalid:
            raise NotFound(
                f"there is no group {named[:80]!r}; give its exact name, and TENANT/NAME for one of another tenant",
                code="NoSuchGroup",
            ) from None

    async def name_of(self, to: Recipient) -> str | None:
        """A user's name, or TENANT/NAME of a group; None if it is gone."""
        if to.user:
            user = await self._users.fresh.get(to.user)
            return None if user is None else user.name
        try:
            group = await self._groups.get(to.tenant, to.group)
        except NotFound:
            return None
        tenant = await self._tenants.get(to.tenant)
        return f"{tenant.name}/{group.name}" if tenant and Recipient.of_group(group) == to else None


def row_of_share(id: bytes) -> bytes:
    """The id of a share begins with that of its maker."""
    return id[:ID_BYTES] + id
