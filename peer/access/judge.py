"""Evaluates the sender's policies and a bucket's policy and ACLs for one request. `gate` has checked the grants.

ACCESS-1  A request that is not allowed is refused whether its key exists or not. Only senders that may list the key learn
    that it is missing.
ACCESS-2  A bucket's ACL lets others add objects. It lets them replace or delete only the objects that their user has stored,
    and reach only the uploads that they have begun. The commit judges the object that it replaces (`Permit.guard`).
ACCESS-5  In a bucket that never had versions, the null version is the object. A Deny for the object also binds a request
    that names this version.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Final

from peer.access.actions import OBJECT, About, Action
from peer.access.facts import ACL_KEY, CLASS_KEY, CUSTOMER_KEY, ENCRYPTION_KEY, PLAIN, Ask, Params, views
from peer.access.layers import Cited, Layers, Refusal, layers_of
from peer.access.policy import ALLOW, DENY, OF_LOCK, REQUEST_TAGS, Policy, RequestedAction
from peer.access.rules import CANNED, RESTRICT, SIGNED_ONLY, acl_of, blocks, obeys_acls, owner_of, policy_in
from peer.access.shares import READING, FindShares, Share
from peer.accounts.principal import ROOT, STRANGER
from peer.errors import NotFound
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.heads import ACL, INLINE, NEVER, NULL, Bucket, Head
from peer.objects.multipart.parts import UploadRecord
from peer.objects.store import Objects
from peer.replication.replica import Replica

LOCKING: Final = (Action.PutObjectRetention, Action.PutObjectLegalHold)
"""Actions that no ACL allows, not even as a part of a put, because they keep the owner from deleting an object."""
OF_UPLOADS: Final = (ENCRYPTION_KEY, CLASS_KEY, OF_LOCK)
"""Prefixes of the condition keys whose headers a part cannot have, and which change nothing in what is stored."""
NO_SIGNATURE: Final = fields.UNSIGNED.name  # released name
HEADS_AT_ONCE: Final = 128
_MISSING: Final = Head(0, "", 0, "", None, b"", INLINE, b"")
"""Placeholder for an object that was not found. It has no tags."""


class Verdict(Enum):
    """Whether a bucket's rules allow a request. With OWN_OBJECTS, only its ACL does (ACCESS-2); with SHARED, a share."""

    REFUSED = auto()
    ALLOWED = auto()
    OWN_OBJECTS = auto()
    SHARED = auto()


def is_rescue(ask: Ask) -> bool:
    """Whether the root key replaces a policy, which it may in the buckets of all tenants (GATE-3)."""
    return ask.principal is ROOT and ask.action.rule.about is About.POLICY and ask.action.changes_bucket


def is_owner(ask: Ask, bucket: Bucket) -> bool:
    return ask.principal.caller.tenant == bucket.tenant or is_rescue(ask)


class Judge:
    """Judges requests by one bucket's rights. It reads heads and uploads only if a rule asks for them."""

    def __init__(
        self,
        objects: Objects,
        replica: Replica,
        shares: FindShares,
        bucket: Bucket,
        rights: Mapping[str, str],
    ) -> None:
        self._objects = objects
        self._matching_shares = shares
        self._replica = replica
        self._bucket = bucket
        self._rights = rights
        self._policy = policy_in(rights, bucket.name)
        self.statement = 0
        """The number of the bucket policy's statement that decided the last request; 0 if none did."""
        self.share: Share | None = None
        """The share that has allowed the last request with the verdict SHARED."""

    async def verdict(self, ask: Ask) -> Verdict:
        """A Deny of the action, or of one that is part of it, refuses. Otherwise the owner is allowed, and others need
        an Allow or an ACL for each, or a share for all (PEOPLE-3)."""
        own, sender = is_owner(ask, self._bucket), ask.principal
        if sender.limits and await self.refusal(ask) is not None:
            return Verdict.REFUSED
        if own and ask.action.rule.about is About.POLICY and not (sender.limits or sender.temporary):
            return Verdict.ALLOWED  # GATE-3
        effects = {action: await self._effect(ask, action) for action in (ask.action, *ask.params.also)}
        # Tags that a copy takes from its source need no Allow, but obey a Deny.
        tags = ask.action is Action.PutObject and ask.params.tags
        if DENY in effects.values() or (tags and await self._effect(ask, Action.PutObjectTagging) == DENY):
            return Verdict.REFUSED
        if self._names_object(ask) and await self._effect(ask._replace(version=None), ask.action) == DENY:
            return Verdict.REFUSED
        if own:
            return Verdict.ALLOWED
        verdict = await self._by_rules(ask, [action for action, effect in effects.items() if effect != ALLOW])
        return Verdict.SHARED if verdict is not Verdict.ALLOWED and await self._by_share(ask) else verdict

    async def _by_rules(self, ask: Ask, unallowed: list[Action]) -> Verdict:
        """For a sender outside the bucket's tenant. `unallowed`: the actions that the policy does not allow."""
        if not (ask.facts.is_s3 and self._is_open()):
            return Verdict.REFUSED
        if not unallowed:
            return Verdict.ALLOWED
        if any(action in LOCKING for action in unallowed) or not await self._by_acl(ask):
            return Verdict.REFUSED
        return Verdict.OWN_OBJECTS if ask.action in unallowed else Verdict.ALLOWED

    async def refusal(self, ask: Ask, allowing: list[Cited] | None = None) -> Refusal | None:
        """Why the sender's own policies refuse the request; None if they allow it."""
        layers = layers_of(ask.principal)
        ask, undecided = await self._with_stored(ask, layers)
        now_s, encrypted = self._replica.env.wall_us() / 1e6, bool(self._bucket.key_number)
        if self._names_object(ask):
            plain = layers.refusal(
                ask._replace(version=None), now_s, encrypted=encrypted, undecided=undecided
            )
            if plain is not None and plain.denied_by is not None:
                return plain
        return layers.refusal(ask, now_s, encrypted=encrypted, undecided=undecided, allowing=allowing)

    async def why_refused(self, ask: Ask) -> str:
        """Which rule of the bucket is behind the verdict REFUSED, for operators; "" if that is not known."""
        of = f"of bucket {ask.bucket!r}"
        for action in (ask.action, *ask.params.also):
            if await self._effect(ask, action) == DENY:
                return (
                    f"statement {self.statement} of the policy {of} denies {action.in_policies(ask.version)}"
                )
        if is_owner(ask, self._bucket):
            return ""
        if not self._is_open():
            return f"{RESTRICT} {of} shuts out all but its tenant"
        return f"no policy, ACL or share {of} allows {ask.action.in_policies(ask.version)} to this sender outside its tenant"

    async def may_list(self, ask: Ask) -> bool:
        """Whether the sender may list the key that it asks for, and so learn that it is missing (ACCESS-1)."""
        listing = ask._replace(action=Action.ListBucket, key=b"", version=None, params=Params(prefix=ask.key))
        return await self.verdict(listing) is not Verdict.REFUSED

    async def read_ahead(self, asks: Sequence[Ask]) -> list[Params]:
        """Return the `Params` of each of one sender's requests, with the object's head prefetched if a policy needs its
        tags. After an error, `verdict` reads the remaining heads."""
        prefetched: list[Params] = []
        policies = [self._policy, *(layers_of(ask.principal) for ask in asks[:1] if ask.principal.limits)]
        if any(policy is not None and policy.asks_for_tags for policy in policies):
            for at in range(0, len(asks), HEADS_AT_ONCE):
                reads = [
                    self._replica.env.spawn(self._head(ask), "head") for ask in asks[at : at + HEADS_AT_ONCE]
                ]
                heads = await asyncio.gather(*reads, return_exceptions=True)
                if any(isinstance(head, BaseException) for head in heads):
                    break
                prefetched += [Params(head=head if isinstance(head, Head) else _MISSING) for head in heads]
        return prefetched + [PLAIN] * (len(asks) - len(prefetched))

    def _names_object(self, ask: Ask) -> bool:
        return ask.version == NULL and self._bucket.versioning == NEVER  # ACCESS-5

    def _is_open(self) -> bool:
        """RestrictPublicBuckets closes a bucket with a public policy to all other tenants."""
        return not (self._policy is not None and self._policy.is_public and RESTRICT in blocks(self._rights))

    # --- shares

    async def _by_share(self, ask: Ask) -> bool:
        """Whether a share allows the request. If several do, the maker of the innermost folder's is charged for a write."""
        matching = await self._matching_shares(ask, self._bucket)
        if not matching or await self._is_beyond_shares(ask):
            return False
        for share in sorted(matching, key=lambda s: (s.is_prefix, len(s.key)), reverse=True):
            if await self.verdict(ask._replace(principal=share.maker)) is Verdict.ALLOWED:  # PEOPLE-2
                self.share = share
                return True
        return False

    async def lone_keys(self, ask: Ask) -> tuple[bytes, ...]:
        """The shared files that a listing shows, if no shared folder allows it."""
        keys = [
            share.key
            for share in await self._matching_shares(ask, self._bucket)
            if not share.is_prefix
            and await self.verdict(ask._replace(principal=share.maker)) is Verdict.ALLOWED
        ]
        return tuple(keys)

    async def _is_beyond_shares(self, ask: Ask) -> bool:
        """Whether the request reads an older version, or is about an upload of somebody else (PEOPLE-4)."""
        if ask.version is not None and ask.action in READING:
            current = await self._head(ask._replace(version=None, params=PLAIN))
            return current is None or current.version != ask.version
        upload = await self._upload(ask) if ask.params.upload else None
        return upload is not None and not _is_initiator(ask, upload)

    # --- the policy

    async def _effect(self, ask: Ask, action: Action) -> str | None:
        """The policy's effect on `action` within this request: ALLOW, DENY, or None if no statement applies."""
        if (policy := self._policy) is None:
            return None
        ask, undecided = await self._with_stored(ask, policy)
        resource = f"{ask.bucket}/{ask.key.decode('utf-8', 'replace')}" if ask.key else ask.bucket
        name, sender = action.in_policies(ask.version), self._ids(ask)
        now_s, encrypted = self._replica.env.wall_us() / 1e6, bool(self._bucket.key_number)
        for view in views(ask, policy.keys, now_s, encrypted=encrypted):
            self.statement = policy.deciding(RequestedAction(name, resource, sender, view, undecided))
            if not self.statement:
                return None
            if policy.statements[self.statement - 1].effect == ALLOW:
                return ALLOW
        return DENY

    async def _with_stored(self, ask: Ask, policy: Policy | Layers) -> tuple[Ask, tuple[str, ...]]:
        """Add what the conditions need from the object or upload. Also return the condition keys that stay undecided."""
        params = ask.params
        undecided: tuple[str, ...] = (REQUEST_TAGS,) if params.tags_later else ()
        if params.tags_later and not ask.facts.is_s3:
            undecided += (CLASS_KEY, CUSTOMER_KEY)
        if ask.action in LOCKING and params.lock is None:
            undecided = (OF_LOCK,)
        if policy.asks_for_headers and ask.action is Action.PutObject and params.upload:
            params, undecided = _upload_params(ask, await self._upload(ask))
        if policy.asks_for_tags and ask.key:
            params = params._replace(head=await self._head(ask))
        return ask if params is ask.params else ask._replace(params=params), undecided

    def _ids(self, ask: Ask) -> frozenset[str]:
        """The ids by which a policy may name the sender: that of its tenant, and that of its user."""
        if ask.principal is STRANGER:
            return frozenset()
        caller = ask.principal.caller
        tenant = owner_of(self._replica.epoch.cluster_id, caller.tenant)
        return frozenset((tenant, f"{tenant}/{caller.user.hex()}"))

    # --- ACLs

    async def _by_acl(self, ask: Ask) -> bool:
        """Whether an ACL allows the request to a sender outside the bucket's tenant."""
        acl, wanted = self._rights.get(ACL, "private"), ask.action.rule.acl
        if wanted == OBJECT:
            head = await self._head(ask)
            if head is None:
                return await self.may_list(ask)  # so that the answer is 404
            acl, wanted = acl_of(head), "READ"
        if not obeys_acls(self._rights) or wanted not in CANNED[acl]:
            return False
        if wanted == "WRITE":  # ACCESS-2
            upload = await self._upload(ask) if ask.params.upload else None
            return ask.version is None and (upload is None or _is_initiator(ask, upload))
        return acl != SIGNED_ONLY or ask.principal is not STRANGER

    async def _head(self, ask: Ask) -> Head | None:
        """The head of the version that is asked for; None if it is missing or a delete marker."""
        if ask.params.head is not None:
            return ask.params.head
        with as_system():
            try:
                return (await self._objects.find(ask.bucket, ask.key, inline=False, version=ask.version)).head
            except NotFound:
                return None

    async def _upload(self, ask: Ask) -> UploadRecord | None:
        with as_system():
            try:
                return await self._objects.multipart.find(ask.bucket, ask.key, ask.params.upload)
            except NotFound:
                return None


def _upload_params(ask: Ask, upload: UploadRecord | None) -> tuple[Params, tuple[str, ...]]:
    """Return what a part or the completion of `upload` stores, and the condition keys that are decided only at its
    initiation. An upload does not record which canned ACL made it private. Without an upload nothing is stored."""
    if upload is None:
        return ask.params, (*OF_UPLOADS, ACL_KEY, REQUEST_TAGS)
    acl = fields.ACL.of(upload.more)
    decided = acl is not None or not _is_initiator(ask, upload)
    return ask.params._replace(tags=upload.tags or {}, acl=acl), OF_UPLOADS if decided else (
        *OF_UPLOADS,
        ACL_KEY,
    )


def _is_initiator(ask: Ask, upload: UploadRecord) -> bool:
    """All unsigned senders count as the same one."""
    unsigned = bool(fields.UNSIGNED.of(upload.more))
    return upload.user == ask.principal.caller.user and unsigned == (ask.principal is STRANGER)
