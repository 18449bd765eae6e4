"""Lists who can read the destination of a restore, and marks as new those who could not read the source.

Access can come from the bucket's tenant, its policy and ACL, share links, or a user's own policies and grants (the buckets
and prefixes to which an access key is limited). The `Condition` blocks of policies are only compared for equality, not
evaluated, so the result errs towards "new". The restore command asks before it admits new readers.

CATALOG-3  A restore does not widen read access without asking. A reader is new if it could not read the source at the
    restored time. It is also new if the source bucket still exists, and it cannot read there now. Another user's tenant
    receives objects only if the restore names that tenant.
"""

import json
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from peer.identity.access.layers import layers_of
from peer.identity.access.places import ALL, LISTING, READING, Place, Rule, allowed, gained, lacking, rules_at
from peer.identity.access.policy import ALLOW, DENY, EVERYBODY
from peer.identity.access.rules import CANNED, PRINCIPALS, RESTRICT, blocks, obeys_acls, policy_in
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import Link, Moving, User, has_policies
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.tables import in_batches
from peer.objects.heads import ACL, Bucket
from peer.services.backup.catalog.accounts import LINKS
from peer.services.backup.catalog.common import CatalogState, from_json, reject_malformed
from peer.services.backup.restore.steps import Reader

type KeyRange = tuple[str, bool]
"""A key or a prefix, relative to the restored folder, and whether it is a prefix."""


class AccessView(NamedTuple):
    """A folder or key in a bucket, with everything that decides who can read it."""

    place: Place
    tenant: bytes | None
    """None if it is unknown."""
    rights: Mapping[str, str]
    bucket: Bucket | None = None
    """None if it does not exist."""

    @property
    def rules(self) -> list[Rule]:
        """What the bucket's policy and ACL allow and deny at this place."""
        policy = policy_in(self.rights, self.place.bucket)
        rules = list(rules_at(self.place, policy.statements if policy else ()))
        if policy and policy.is_public and RESTRICT in blocks(self.rights):
            # The public access block voids its Allows.
            return [rule for rule in rules if rule.effect == DENY]
        if obeys_acls(self.rights) and CANNED[acl := self.rights.get(ACL, "private")]:
            # CANNED is non-empty for a public ACL, which lets everybody list the keys.
            rules.append(
                Rule(
                    effect=ALLOW,
                    who=frozenset([EVERYBODY]),
                    others=False,
                    action=LISTING[0],
                    keys=ALL,
                    excepts=False,
                    conditions=(acl,),
                )
            )
        return rules


class ReaderFinder:
    def __init__(
        self,
        accounts: Accounts,
        sources: Sequence[AccessView],
        destination: AccessView,
        saved_links: Mapping[str, CatalogState],
        now_us: int,
    ) -> None:
        """`sources` has the source as it was backed up, followed by the source as it is now if its bucket exists.
        `saved_links` has share links as they were at the restored time, by their keys in the backup."""
        self._accounts = accounts
        self._sources = sources
        self._latest_source = sources[-1]
        self._destination = destination
        self._saved_links = saved_links
        self._now_us = now_us

    async def find_all(self, named_tenant: str) -> list[Reader]:
        """The first reader is the destination's tenant. It is not new if the restore has named it."""
        tenant_id = self._destination.tenant
        tenant = None if tenant_id is None else await self._accounts.tenants.get(tenant_id)
        is_other_tenant = any(source.tenant != tenant_id for source in self._sources)
        who = f"the users of tenant {tenant.name}" if tenant else "a tenant that is gone"
        readers = [Reader(who, is_other_tenant and not named_tenant), *self._readers_by_policy_or_acl()]
        readers += [reader async for reader in self._readers_by_link()]
        # Within one tenant, a restricted user may have access to the destination but not to the source.
        if tenant and not is_other_tenant and self._latest_source.place != self._destination.place:
            users = [user async for user in self._accounts.groups.users(tenant.id)]
            readers += [
                reader for of_user in await in_batches(self._restricted_readers, users) for reader in of_user
            ]
        return readers

    def _readers_by_policy_or_acl(self) -> Iterator[Reader]:
        destination, rules = self._destination, self._destination.rules
        names_by_id = {id: name for name, id in json.loads(destination.rights.get(PRINCIPALS, "{}")).items()}
        # `lacking(effect, a, b)` returns the rules of `a` with this effect that `b` does not include.
        new_allows = {rule for source in self._sources for rule in lacking(ALLOW, rules, source.rules)}
        for rule in (rule for rule in rules if rule.effect == ALLOW):
            is_public = rule.others or EVERYBODY in rule.who  # `others` is NotPrincipal: everybody but `who`
            who = "the public" if is_public else ", ".join(sorted(names_by_id.get(id, id) for id in rule.who))
            can_only_list = rule.action not in READING
            yield Reader(f"{who} (the names)" if can_only_list else who, is_new=rule in new_allows)
        if any(lacking(DENY, source.rules, rules) for source in self._sources):
            yield Reader(
                f"those whom a Deny in the bucket's policy kept from {self._latest_source.place}", is_new=True
            )
        saved = self._sources[0]
        acls_now_apply = obeys_acls(destination.rights) and not obeys_acls(saved.rights)
        if saved.place == destination.place and acls_now_apply:
            yield Reader("the public, if objects have ACLs, which the bucket ignored then", is_new=True)

    async def _readers_by_link(self) -> AsyncIterator[Reader]:
        """Yield a reader for each link into the destination: its recipient (`link.to`), or else anybody who has the link."""
        source_links: dict[object, list[tuple[Link, KeyRange]]] = {}
        for link, keys in await self._links_into(self._latest_source):
            source_links.setdefault(link.to or link.id, []).append((link, keys))
        for link, keys in await self._links_into(self._destination):
            path = f"{link.bucket}/{link.key.decode(errors='replace')}"
            if link.to is None:
                who = f"whoever has the link to {path}"
            elif name := await self._accounts.shares.name_of(link.to):
                who = f"{'user' if link.to.user else 'group'} {name} (by the share of {path})"
            else:  # the recipient was deleted
                continue
            yield self._link_reader(who, link, keys, source_links.get(link.to or link.id, []))

    def _link_reader(
        self, who: str, link: Link, keys: KeyRange, source_links: Sequence[tuple[Link, KeyRange]]
    ) -> Reader:
        """The reader is new unless one of its `source_links` exposes the same keys, and already did at the restored time."""
        for source_link, source_keys in source_links:
            # If another link's files are being moved or deleted, it may lose its access while `link` keeps its own.
            is_reliable = source_link.id == link.id or source_link.moving is None
            if is_reliable and _includes(source_keys, keys):
                backup_key = LINKS.prefix.decode() + (source_link.user + source_link.id).hex()
                is_unchanged = _is_unchanged(source_link, self._saved_links.get(backup_key))
                return Reader(who, is_new=not is_unchanged, link=backup_key)
        return Reader(who, is_new=True)

    async def _links_into(self, view: AccessView) -> list[tuple[Link, KeyRange]]:
        """Return the links and shares that may expose keys at this place, each with those keys."""
        if view.bucket is None:
            return []
        links = []
        for link in await self._accounts.links.into(view.bucket):
            if link.receives or _after_restore(link).has_expired(self._now_us):  # upload-only, or expired
                continue
            # While a link's files are being moved, it counts at both the old and the new location.
            locations: list[Link | Moving] = [link, link.moving] if link.moving else [link]
            for location in locations:
                keys = view.place.part(location.key.decode(errors="replace"), link.is_prefix)
                if keys and location.bucket_id == view.bucket.id:
                    links.append((link, keys))
        return links

    async def _restricted_readers(self, user: User) -> list[Reader]:
        """Return the user, or else those of its access keys, that can read more at the destination than at the source."""
        credentials = self._accounts.credentials
        principal = await credentials.without_session(user.id, grants=())
        if principal and self._gains_access(replace(principal, grants=None)):
            return [Reader(f"user {user.name} (by a policy)", is_new=True)]
        readers = []
        for key in await self._accounts.keys.of(user.id):
            is_restricted = key.grants is not None or has_policies(key)
            if (
                is_restricted
                and (holder := await credentials.of_key(key.id))
                and self._gains_access(holder.principal)
            ):
                readers.append(Reader(f"access key {key.id} of {user.name}", is_new=True))
        return readers

    def _gains_access(self, principal: Principal) -> bool:
        """Whether a user or access key may be able to read something at the destination, but not at the source.

        Several sets of policies (layers) can limit it, and so can its grants. It gains an action if all of these permit it
        at the destination, and at least one of them permits less at the source."""
        source, destination = self._latest_source.place, self._destination.place
        allowed_actions, gained_actions = {*READING, *LISTING}, set[str]()
        for statements in layers_of(principal).statements if principal.limits else ():
            at_source, at_destination = (
                list(rules_at(source, statements)),
                list(rules_at(destination, statements)),
            )
            allowed_actions &= allowed(at_destination)
            gained_actions |= gained(at_source, at_destination)
        source_keys, destination_keys = (
            _granted_keys(principal, source),
            _granted_keys(principal, destination),
        )
        if not all(any(_includes(old, new) for old in source_keys) for new in destination_keys):
            return bool(allowed_actions)  # the grants cover more keys at the destination
        return bool(destination_keys and allowed_actions & gained_actions)


def _granted_keys(principal: Principal, place: Place) -> list[KeyRange]:
    if principal.grants is None:  # not restricted by grants
        return [("", True)]
    grants = (grant for grant in principal.grants if grant.read and grant.bucket in ("", place.bucket))
    return [keys for grant in grants if (keys := place.part(grant.prefix, True))]


def _includes(outer: KeyRange, inner: KeyRange) -> bool:
    key, is_prefix = outer
    return inner[0].startswith(key) if is_prefix else inner == outer


def _after_restore(link: Link) -> Link:
    """A link that ended because its files were deleted can work again once they are restored."""
    return link.revived() if link.lost_files else link


def _is_unchanged(link: Link, saved_state: CatalogState | None) -> bool:
    """Whether the link still has its saved path, has its saved expiry time if it had one, and has not lost its password."""
    if saved_state is None:
        return False
    with reject_malformed("a link"):
        (saved,) = from_json(saved_state["rows"]).values()
        return (
            (saved["bucket"], saved["key"]) == (link.bucket, link.key)
            and saved["until_us"] in (0, _after_restore(link).until_us)
            and bool(link.password or not saved["password"])
        )
