"""Evaluates the sender's policies and a bucket's policy and ACLs for one request. `gate` has checked the grants.

ACCESS-1  A request that is not allowed is refused whether its key exists or not. Only senders that may list the key learn
    that it is missing.
ACCESS-2  A bucket's ACL lets others add objects. It lets them replace or delete only the objects that their user has stored,
    and access only the uploads that they initiated. The commit checks the object that it replaces (`Permit.guard`).
ACCESS-5  In a bucket that never had versions, the null version is the object. A Deny for the object also applies to a
request
    that names this version.
"""

import asyncio
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Final

from atoll.errors import NotFound
from peer.identity.access.actions import OBJECT_READ, Action, Scope
from peer.identity.access.facts import (
    ACL_KEY,
    CLASS_KEY,
    CUSTOMER_KEY,
    ENCRYPTION_KEY,
    NO_PARAMS,
    Ask,
    Params,
    views,
)
from peer.identity.access.layers import Layers, Refusal, StatementRef, layers_of
from peer.identity.access.policy import ALLOW, DENY, LOCK_KEY_PREFIX, REQUEST_TAGS, Policy, RequestedAction
from peer.identity.access.rules import (
    CANNED,
    RESTRICT,
    SIGNED_ONLY,
    acl_of,
    blocks,
    obeys_acls,
    policy_in,
    principal_ids,
)
from peer.identity.access.shares import READING, FindShares, Share
from peer.identity.accounts.principal import ANONYMOUS, ROOT
from peer.objects import fields
from peer.objects.buckets import OTHER_TENANT
from peer.objects.callers import as_system
from peer.objects.heads import ACL, INLINE, NEVER, NULL, Bucket, Head
from peer.objects.multipart.parts import UploadRecord
from peer.objects.store import Objects
from peer.replication.replica import Replica

LOCK_ACTIONS: Final = (Action.PutObjectRetention, Action.PutObjectLegalHold)
"""Actions that no ACL allows, not even as a part of a put, because they keep the owner from deleting an object."""
INITIATION_KEYS: Final = (ENCRYPTION_KEY, CLASS_KEY, LOCK_KEY_PREFIX)
"""Prefixes of the condition keys that are evaluated only when a multipart upload is initiated: parts cannot set them."""
HEAD_CONCURRENCY: Final = 128
_MISSING: Final = Head(0, "", 0, "", None, b"", INLINE, b"")
"""Placeholder for an object that was not found. It has no tags."""


class Verdict(Enum):
    """OWN_OBJECTS: only an ACL allows the request, so ACCESS-2 limits it. SHARED: a share allows it."""

    REFUSED = auto()
    ALLOWED = auto()
    OWN_OBJECTS = auto()
    SHARED = auto()


def is_root_policy_change(ask: Ask) -> bool:
    """Whether the root key sets or deletes a bucket policy. It may do so for any tenant, to end a lockout (GATE-3)."""
    return ask.principal is ROOT and ask.action.rule.scope is Scope.POLICY and ask.action.changes_bucket


def is_owner(ask: Ask, bucket: Bucket) -> bool:
    return ask.principal.caller.tenant == bucket.tenant or is_root_policy_change(ask)


class Judge:
    """Evaluates requests against one bucket's rights. Reads heads and uploads only if a rule needs them."""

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
        """The share behind the last SHARED verdict."""

    async def verdict(self, ask: Ask) -> Verdict:
        """An explicit Deny of any of the request's actions wins. Otherwise the bucket's tenant is allowed. Other
        senders need an Allow or an ACL for each action, or one share that covers them all (PEOPLE-3)."""
        owns_bucket, sender = is_owner(ask, self._bucket), ask.principal
        if sender.limits and await self.refusal(ask) is not None:
            return Verdict.REFUSED
        if owns_bucket and ask.action.rule.scope is Scope.POLICY and not (sender.limits or sender.temporary):
            return Verdict.ALLOWED  # GATE-3
        effects = {action: await self._effect(ask, action) for action in (ask.action, *ask.params.also)}
        # Tags that a copy takes from its source need no Allow, but obey a Deny.
        tags = ask.action is Action.PutObject and ask.params.tags
        if DENY in effects.values() or (tags and await self._effect(ask, Action.PutObjectTagging) == DENY):
            return Verdict.REFUSED
        if self._is_null_alias(ask) and await self._effect(ask._replace(version=None), ask.action) == DENY:
            return Verdict.REFUSED
        if owns_bucket:
            return Verdict.ALLOWED
        verdict = await self._for_outsider(
            ask, [action for action, effect in effects.items() if effect != ALLOW]
        )
        return Verdict.SHARED if verdict is not Verdict.ALLOWED and await self._share_allows(ask) else verdict

    async def _for_outsider(self, ask: Ask, unallowed: list[Action]) -> Verdict:
        """For a sender outside the bucket's tenant. `unallowed`: the actions that the policy does not allow."""
        if not (ask.facts.is_s3 and self._admits_other_tenants()):
            return Verdict.REFUSED
        if not unallowed:
            return Verdict.ALLOWED
        if any(action in LOCK_ACTIONS for action in unallowed) or not await self._acl_allows(ask):
            return Verdict.REFUSED
        return Verdict.OWN_OBJECTS if ask.action in unallowed else Verdict.ALLOWED

    async def refusal(self, ask: Ask, allowing: list[StatementRef] | None = None) -> Refusal | None:
        """Why the sender's own policies refuse the request; None if they allow it."""
        layers = layers_of(ask.principal)
        ask, undecided = await self._with_stored_params(ask, layers)
        now_s, encrypted = self._replica.env.wall_us() / 1e6, bool(self._bucket.key_number)
        if self._is_null_alias(ask):
            unversioned = layers.refusal(
                ask._replace(version=None), now_s, encrypted=encrypted, undecided=undecided
            )
            if unversioned is not None and unversioned.denied_by is not None:
                return unversioned
        return layers.refusal(ask, now_s, encrypted=encrypted, undecided=undecided, allowing=allowing)

    async def why_refused(self, ask: Ask) -> str:
        """Which rule of the bucket is behind the verdict REFUSED, for operators; "" if that is not known."""
        of = f"of bucket {ask.bucket!r}"
        for action in (ask.action, *ask.params.also):
            if await self._effect(ask, action) == DENY:
                return (
                    f"statement {self.statement} of the policy {of} denies {action.policy_name(ask.version)}"
                )
        if is_owner(ask, self._bucket):
            return ""
        if not self._admits_other_tenants():
            return f"{RESTRICT} {of} shuts out all but its tenant"
        return (
            f"{'the request has no credentials' if ask.principal is ANONYMOUS else OTHER_TENANT}, and no policy, ACL or"
            f" share {of} allows it {ask.action.policy_name(ask.version)}"
        )

    async def may_list(self, ask: Ask) -> bool:
        """Whether the sender may list the key that it asks for, and so learn that it is missing (ACCESS-1)."""
        listing = ask._replace(action=Action.ListBucket, key=b"", version=None, params=Params(prefix=ask.key))
        return await self.verdict(listing) is not Verdict.REFUSED

    async def read_ahead(self, asks: Sequence[Ask]) -> list[Params]:
        """Return the `Params` of each of one sender's requests, with the object's head prefetched if a policy needs its
        tags. After an error, `verdict` reads the remaining heads."""
        prefetched: list[Params] = []
        policies = [self._policy, *(layers_of(ask.principal) for ask in asks[:1] if ask.principal.limits)]
        if any(policy is not None and policy.needs_tags for policy in policies):
            for at in range(0, len(asks), HEAD_CONCURRENCY):
                reads = [
                    self._replica.env.spawn(self._head(ask), "head")
                    for ask in asks[at : at + HEAD_CONCURRENCY]
                ]
                heads = await asyncio.gather(*reads, return_exceptions=True)
                if any(isinstance(head, BaseException) for head in heads):
                    break
                prefetched += [Params(head=head if isinstance(head, Head) else _MISSING) for head in heads]
        return prefetched + [NO_PARAMS] * (len(asks) - len(prefetched))

    def _is_null_alias(self, ask: Ask) -> bool:
        return ask.version == NULL and self._bucket.versioning == NEVER  # ACCESS-5

    def _admits_other_tenants(self) -> bool:
        """RestrictPublicBuckets closes a bucket with a public policy to all other tenants."""
        return not (self._policy is not None and self._policy.is_public and RESTRICT in blocks(self._rights))

    async def _share_allows(self, ask: Ask) -> bool:
        """If several shares allow the request, the most specific one wins, and its creator is charged for a write."""
        matching = await self._matching_shares(ask, self._bucket)
        if not matching or await self._is_beyond_shares(ask):
            return False
        for share in sorted(matching, key=lambda s: (s.is_prefix, len(s.key)), reverse=True):
            if await self.verdict(ask._replace(principal=share.maker)) is Verdict.ALLOWED:  # PEOPLE-2
                self.share = share
                return True
        return False

    async def lone_keys(self, ask: Ask) -> tuple[bytes, ...]:
        """The keys of individually shared files, which a listing shows if no shared folder covers it."""
        keys = [
            share.key
            for share in await self._matching_shares(ask, self._bucket)
            if not share.is_prefix
            and await self.verdict(ask._replace(principal=share.maker)) is Verdict.ALLOWED
        ]
        return tuple(keys)

    async def _is_beyond_shares(self, ask: Ask) -> bool:
        """Shares cover neither old versions nor other users' uploads (PEOPLE-4)."""
        if ask.version is not None and ask.action in READING:
            current = await self._head(ask._replace(version=None, params=NO_PARAMS))
            return current is None or current.version != ask.version
        upload = await self._upload(ask) if ask.params.upload else None
        return upload is not None and not _is_initiator(ask, upload)

    async def _effect(self, ask: Ask, action: Action) -> str | None:
        """The policy's effect on `action` within this request: ALLOW, DENY, or None if no statement applies."""
        if (policy := self._policy) is None:
            return None
        ask, undecided = await self._with_stored_params(ask, policy)
        resource = f"{ask.bucket}/{ask.key.decode('utf-8', 'replace')}" if ask.key else ask.bucket
        name, sender = action.policy_name(ask.version), self._principal_ids(ask)
        now_s, encrypted = self._replica.env.wall_us() / 1e6, bool(self._bucket.key_number)
        for view in views(ask, policy.keys, now_s, encrypted=encrypted):
            self.statement = policy.deciding(RequestedAction(name, resource, sender, view, undecided))
            if not self.statement:
                return None
            if policy.statements[self.statement - 1].effect == ALLOW:
                return ALLOW
        return DENY

    async def _with_stored_params(self, ask: Ask, policy: Policy | Layers) -> tuple[Ask, tuple[str, ...]]:
        """Add what the conditions need from the object or upload. Also return the condition keys that stay undecided."""
        params = ask.params
        undecided: tuple[str, ...] = (REQUEST_TAGS,) if params.tags_later else ()
        if params.tags_later and not ask.facts.is_s3:
            undecided += (CLASS_KEY, CUSTOMER_KEY)
        if ask.action in LOCK_ACTIONS and params.lock is None:
            undecided = (LOCK_KEY_PREFIX,)
        if policy.needs_headers and ask.action is Action.PutObject and params.upload:
            params, undecided = _upload_params(ask, await self._upload(ask))
        if policy.needs_tags and ask.key:
            params = params._replace(head=await self._head(ask))
        return ask if params is ask.params else ask._replace(params=params), undecided

    def _principal_ids(self, ask: Ask) -> frozenset[str]:
        if ask.principal is ANONYMOUS:
            return frozenset()
        return principal_ids(self._replica.epoch.cluster_id, ask.principal.caller)

    async def _acl_allows(self, ask: Ask) -> bool:
        """Whether an ACL allows the request to a sender outside the bucket's tenant."""
        acl, permission = self._rights.get(ACL, "private"), ask.action.rule.acl
        if permission == OBJECT_READ:
            head = await self._head(ask)
            if head is None:
                return await self.may_list(ask)  # so that the answer is 404
            acl, permission = acl_of(head), "READ"
        if not obeys_acls(self._rights) or permission not in CANNED[acl]:
            return False
        if permission == "WRITE":  # ACCESS-2
            upload = await self._upload(ask) if ask.params.upload else None
            return ask.version is None and (upload is None or _is_initiator(ask, upload))
        return acl != SIGNED_ONLY or ask.principal is not ANONYMOUS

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
    """Return the `Params` that a part or completion inherits from `upload`, and the condition keys to leave undecided.
    These can include the ACL: a private upload does not record its canned ACL. A missing upload stores nothing."""
    if upload is None:
        return ask.params, (*INITIATION_KEYS, ACL_KEY, REQUEST_TAGS)
    acl = fields.ACL.of(upload.more)
    decided = acl is not None or not _is_initiator(ask, upload)
    return ask.params._replace(tags=upload.tags or {}, acl=acl), INITIATION_KEYS if decided else (
        *INITIATION_KEYS,
        ACL_KEY,
    )


def _is_initiator(ask: Ask, upload: UploadRecord) -> bool:
    """All unsigned senders count as the same one."""
    unsigned = bool(fields.UNSIGNED.of(upload.more))
    return upload.user == ask.principal.caller.user and unsigned == (ask.principal is ANONYMOUS)
