"""Who can read the destination of a restore, and which of them could not read the source.

CATALOG-3  A restore does not widen who can read, unasked. A reader is new unless it could read the source at the restored
    time, and still can if that bucket exists. Another user's tenant takes objects only if the restore names it.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from peer.access.layers import layers_of
from peer.access.places import ALL, LISTING, READING, Place, Rule, allowed, gained, lacking, rules_at
from peer.access.policy import ALLOW, DENY, EVERYBODY
from peer.access.rules import CANNED, PRINCIPALS, RESTRICT, blocks, obeys_acls, policy_in
from peer.accounts.principal import Principal
from peer.accounts.records import ROOT_USER, Link, Moving, User, has_policies
from peer.accounts.service import Accounts
from peer.accounts.tables import in_batches
from peer.backup.catalog.accounts import LINKS
from peer.backup.catalog.common import CatalogState, from_json, reject_malformed
from peer.backup.restore.steps import Reader
from peer.objects.heads import ACL, Bucket


class Side(NamedTuple):
    """A place and what decides who reads it. `tenant` is None if it is not known, `bucket` if it does not exist."""

    place: Place
    tenant: bytes | None
    rights: Mapping[str, str]
    bucket: Bucket | None = None

    @property
    def rules(self) -> list[Rule]:
        """Those of the bucket's policy and ACL."""
        policy = policy_in(self.rights, self.place.bucket)
        rules = list(rules_at(self.place, policy.statements if policy else ()))
        if policy and policy.is_public and RESTRICT in blocks(self.rights):
            return [rule for rule in rules if rule.effect == DENY]
        if obeys_acls(self.rights) and CANNED[acl := self.rights.get(ACL, "private")]:
            rules.append(Rule(ALLOW, frozenset([EVERYBODY]), False, LISTING[0], ALL, False, (acl,)))
        return rules


class Readers:
    """`sources`: the source as the backup has it, then as it is now if its bucket exists. `saved_links`: by their keys in
    `.accounts`, the states that links had at the restored time."""

    def __init__(
        self,
        accounts: Accounts,
        sources: Sequence[Side],
        destination: Side,
        saved_links: Mapping[str, CatalogState],
        now_us: int,
    ) -> None:
        self._accounts = accounts
        self._sources = sources
        self._source = sources[-1]
        self._destination = destination
        self._saved_links = saved_links
        self._now_us = now_us

    async def all(self, named_tenant: str) -> list[Reader]:
        """The tenant comes first. It is not new if the restore has named it."""
        id = self._destination.tenant
        tenant = None if id is None else await self._accounts.tenants.get(id)
        is_other = any(source.tenant != id for source in self._sources)
        who = f"the users of tenant {tenant.name}" if tenant else "a tenant that is gone"
        readers = [Reader(who, is_other and not named_tenant), *self._by_rules()]
        readers += [reader async for reader in self._by_links()]
        if tenant and not is_other and self._source.place != self._destination.place:
            users = [user async for user in self._accounts.groups.users(tenant.id)]
            readers += [reader for some in await in_batches(self._by_limits, users) for reader in some]
        return readers

    def _by_rules(self) -> Iterator[Reader]:
        destination, rules = self._destination, self._destination.rules
        names = {id: name for name, id in json.loads(destination.rights.get(PRINCIPALS, "{}")).items()}
        new = {rule for source in self._sources for rule in lacking(ALLOW, rules, source.rules)}
        for rule in (rule for rule in rules if rule.effect == ALLOW):
            is_public = rule.others or EVERYBODY in rule.who
            who = "the public" if is_public else ", ".join(sorted(names.get(id, id) for id in rule.who))
            yield Reader(who if rule.action in READING else f"{who} (the names)", rule in new)
        if any(lacking(DENY, source.rules, rules) for source in self._sources):
            yield Reader(f"those whom a Deny in the bucket's policy kept from {self._source.place}", True)
        saved = self._sources[0]
        if saved.place == destination.place and obeys_acls(destination.rights) > obeys_acls(saved.rights):
            yield Reader("the public, if objects have ACLs, which the bucket ignored then", True)

    async def _by_links(self) -> AsyncIterator[Reader]:
        former: dict[object, list[tuple[Link, tuple[str, bool]]]] = {}
        for link, part in await self._links(self._source):
            former.setdefault(link.to or link.id, []).append((link, part))
        for link, part in await self._links(self._destination):
            opened = f"{link.bucket}/{link.key.decode(errors='replace')}"
            if link.to is None:
                who = f"whoever has the link to {opened}"
            elif name := await self._accounts.shares.name_of(link.to):
                who = f"{'user' if link.to.user else 'group'} {name} (by the share of {opened})"
            else:
                continue
            for old, old_part in former.get(link.to or link.id, ()):
                if _includes(old_part, part) and (old.id == link.id or old.moving is None):
                    key = LINKS.prefix.decode() + (old.user + old.id).hex()
                    yield Reader(who, not _is_as_saved(old, self._saved_links.get(key)), key)
                    break
            else:
                yield Reader(who, True)

    async def _links(self, side: Side) -> list[tuple[Link, tuple[str, bool]]]:
        """The links and shares that may show something there, and what. Restored files can revive one that has ended."""
        if side.bucket is None:
            return []
        links = []
        for link in await self._accounts.links.into(side.bucket, ROOT_USER, fresh=True):
            if link.receives or _working(link).has_expired(self._now_us):
                continue
            ends: list[Link | Moving] = [link, link.moving] if link.moving else [link]
            for end in ends:
                part = side.place.part(end.key.decode(errors="replace"), link.is_prefix)
                if part and end.bucket_id == side.bucket.id:
                    links.append((link, part))
        return links

    async def _by_limits(self, user: User) -> list[Reader]:
        """The user, or else its keys, if policies or grants allow them more at the destination."""
        credentials = self._accounts.credentials
        principal = await credentials.without_session(user.id, ())
        if principal and self._gains(replace(principal, grants=None)):
            return [Reader(f"user {user.name} (by a policy)", True)]
        readers = []
        for key in await self._accounts.keys.of(user.id):
            is_limited = key.grants is not None or has_policies(key)
            if is_limited and (holder := await credentials.of_key(key.id)) and self._gains(holder.principal):
                readers.append(Reader(f"access key {key.id} of {user.name}", True))
        return readers

    def _gains(self, principal: Principal) -> bool:
        source, destination = self._source.place, self._destination.place
        possible, more = {*READING, *LISTING}, set[str]()
        for statements in layers_of(principal).statements if principal.limits else ():
            before, after = list(rules_at(source, statements)), list(rules_at(destination, statements))
            possible &= allowed(after)
            more |= gained(before, after)
        had, has = _granted(principal, source), _granted(principal, destination)
        if not all(any(_includes(old, part) for old in had) for part in has):
            return bool(possible)
        return bool(has and possible & more)


def _granted(principal: Principal, place: Place) -> list[tuple[str, bool]]:
    if principal.grants is None:
        return [("", True)]
    grants = (grant for grant in principal.grants if grant.read and grant.bucket in ("", place.bucket))
    return [part for grant in grants if (part := place.part(grant.prefix, True))]


def _includes(outer: tuple[str, bool], inner: tuple[str, bool]) -> bool:
    key, is_prefix = outer
    return inner[0].startswith(key) if is_prefix else inner == outer


def _working(link: Link) -> Link:
    return link.revived() if link.lost_files else link


def _is_as_saved(link: Link, state: CatalogState | None) -> bool:
    """Whether the link led to the same name then, and has since been neither prolonged nor freed of its password."""
    if state is None:
        return False
    with reject_malformed("a link"):
        (saved,) = from_json(state["rows"]).values()
        return (
            (saved["bucket"], saved["key"]) == (link.bucket, link.key)
            and saved["until_us"] in (0, _working(link).until_us)
            and bool(link.password or not saved["password"])
        )
