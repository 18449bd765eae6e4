"""The gate decides whether a request may do what it asks. S3, the API, copies, forms, zips and links all ask here.

`Gate.permit` allows a request if all of these hold:

1. The sender's role and the grants of its access key allow the action (`Gate.check`, by the table in `actions`).
2. The policies of its user, access key and temporary key allow it (`layers`).
3. No statement of the bucket's policy denies it (`Judge.verdict`).
4. The bucket belongs to the sender's tenant; or, at the S3 port, its policy or an ACL allows the request; or a share
   with the sender does (`shares`).

GATE-1  Only the gate makes a Permit, and a request finds only the buckets for which it has one.
GATE-2  A request acts by the bucket's present rights (RIGHTS-2). Cached rights may be outdated, so they are never the
    reason for a refusal.
GATE-3  Nobody is locked out: the root key, and keys of the bucket's tenant without grants or policies, can always replace
    its policy. Temporary keys do not count.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial

from atoll.errors import AtollError, Conflict, Denied, NotFound
from peer.base.tasks import Pacer, paced
from peer.identity.access.actions import Action, Needs, Scope
from peer.identity.access.explanation import Explanation, simulated_ask
from peer.identity.access.facts import NO_PARAMS, Ask, Facts, Params
from peer.identity.access.judge import Judge, Verdict, is_owner, is_root_policy_change
from peer.identity.access.layers import STORED_STATE_KEYS, Refusal, StatementRef, account_refusal, layers_of
from peer.identity.access.policy import LISTING_KEYS
from peer.identity.access.rules import POLICY, policy_in
from peer.identity.access.share_ids import ShareIds
from peer.identity.access.shares import LISTING, WRITING, Share, SharesOf
from peer.identity.accounts.principal import ANONYMOUS, READ, WRITE, Principal
from peer.objects import fields
from peer.objects.buckets import BucketChanged, BucketClosed, no_such_bucket, of_other_tenant, rights_id
from peer.objects.callers import CALLER, JUDGED, PAYER, Judged, acting_for, as_system
from peer.objects.conditions import Conditions
from peer.objects.deletions import Deletion, Deletions
from peer.objects.fields import More
from peer.objects.heads import ENABLED, NULL, Bucket, Head
from peer.objects.rights import NONE
from peer.objects.store import Objects
from peer.replication.replica import Replica

_ALLOWED, _PUT = Verdict.ALLOWED, Action.PutObject  # members of an Enum are slow to read


class Forbidden(Denied):
    """The rules of a bucket or the sender's policies refuse a request, or it needs credentials and has none."""


class Limited(Forbidden):
    """The sender's own policies refuse a request."""

    refusal: Refusal | None = None


def limited(ask: Ask, refusal: Refusal) -> Limited:
    """The error that names the policy and the statement, unless the sender is a link's guest."""
    sender = ask.principal
    if sender.grants is not None and not sender.access_key:
        return Limited("whoever has made this link may not read this")
    error = Limited(refusal.sentence(_object_of(ask)))
    error.refusal = refusal
    return error


def _object_of(ask: Ask) -> str:
    if name := (ask.key or ask.params.prefix or b"")[:80].decode("utf-8", "replace"):
        return f" for {'' if ask.key else 'the prefix '}{name!r} in bucket {ask.bucket[:80]!r}"
    return f" for bucket {ask.bucket[:80]!r}" if ask.bucket else ""


def forbidden(
    action: Action, bucket: str, key: bytes, version: str | None, params: Params = NO_PARAMS
) -> Forbidden:
    """The error for a request that a bucket's policy denies. It names each action that the request takes."""
    tags = [Action.PutObjectTagging] if action is Action.PutObject and params.tags else []
    versions = (NULL, None) if version == NULL else (version,)  # ACCESS-5
    names = dict.fromkeys(part.policy_name(v) for part in (action, *params.also, *tags) for v in versions)
    what = f"{key[:80].decode('utf-8', 'replace')!r} in it" if key else "it"
    return Forbidden(
        f"the policy of bucket {bucket!r} denies {' or '.join(names)} for {what};"
        f" see `atoll bucket policy {bucket}`"
    )


def not_shared(ask: Ask) -> Forbidden:
    """The error for a recipient of shares in the bucket. It reveals neither the owner's policies nor other names."""
    return Forbidden(
        f"{ask.action.policy_name(ask.version)}{_object_of(ask)} is not shared with you, or the owner's rules forbid it;"
        " see `atoll share list`, or ask the owner"
    )


def unversioned(bucket: Bucket) -> Forbidden:
    return Forbidden(
        f"bucket {bucket.name!r} keeps no versions now, so what is shared in it can only be viewed; ask its owner"
    )


def _compares(conditions: Conditions | None) -> bool:
    """Whether the outcome reveals an object's ETag or size."""
    return conditions is not None and (
        conditions.size is not None or bool((conditions.if_match | conditions.if_none_match) - {"*"})
    )


def _not_comparable(ask: Ask) -> Forbidden:
    name = ask.key[:80].decode("utf-8", "replace")
    return Forbidden(
        f"a condition on the ETag or size of {name!r} needs the right to read or list it; send none"
    )


def restated(error: Forbidden, ask: Ask) -> Forbidden:
    """Reword a refusal so that it mentions only `ask`, when the original names a key that the sender may not know of."""
    if isinstance(error, Limited) and error.refusal is not None:
        return limited(ask, error.refusal)
    return forbidden(ask.action, ask.bucket, ask.key, ask.version, ask.params)


async def need_grantable(bucket: str, opened: Iterable[tuple[str, str]]) -> None:
    """Raise Denied unless the current sender may itself take each (action, key pattern) that it grants (LAYERS-2)."""
    permit = (JUDGED.get() or {}).get(bucket)
    if isinstance(permit, Permit) and permit.ask.principal.limits:
        layers = layers_of(permit.ask.principal)
        async for action, keys in paced(opened):
            if (refusal := layers.withheld(action, bucket, keys)) is not None:
                why = refusal.sentence(" there" if refusal.denied_by else " on all of it, without conditions")
                raise Limited(f"you cannot allow others more in bucket {bucket!r} than you may do: {why}")


@contextmanager
def separate_permits() -> Iterator[None]:
    """Give the block its own set of permits, so that concurrent keys are rechecked separately if rights change (GATE-2)."""
    token = JUDGED.set({})
    try:
        yield
    finally:
        JUDGED.reset(token)


async def _no_shares(principal: Principal, bucket: Bucket, facts: Facts) -> Sequence[Share]:
    return ()


class Gate:
    """Issues the permits of one port."""

    def __init__(self, objects: Objects, replica: Replica, shares: SharesOf = _no_shares) -> None:
        self._objects = objects
        self._shares = shares
        self._replica = replica
        self._pacer = Pacer()
        self._deletions = Deletions(objects)
        self.share_ids = ShareIds(objects, replica)

    async def permit(
        self, principal: Principal, action: Action, bucket: str, key: bytes, version: str | None, facts: Facts,
        params: Params = NO_PARAMS,
    ) -> Permit:  # fmt: skip
        """Return the permit for an action on a key (b"": on the bucket), and open the bucket for the running request.
        Raises Denied, or NotFound for a missing bucket. The API finds another tenant's bucket only through a share."""
        ask = tuple.__new__(
            Ask, (principal, action, bucket, key, version, facts, params)
        )  # twice as fast as Ask()
        if principal.grants is not None or not action.has_rules:
            self._check(ask)
        if principal.limits:
            await self._pacer.step()
            if (refusal := self._refusal(ask)) is not None:
                raise limited(ask, refusal)
        if not action.has_rules:
            any_tenant = principal.operator and action is not Action.CreateBucket
            return self._open(Permit(self, ask, None if any_tenant else principal.caller.tenant))
        # The owners of an object notice an outdated record. A request about the bucket itself never reaches them.
        permit = (
            (self._fast_permit(ask) or await self._judged(ask, cached=True)) if action.on_objects else None
        )
        if (permit := permit or await self._judged(ask)) is None:  # GATE-2
            raise await self.refused(*ask)
        return permit

    async def offer(
        self, principal: Principal, action: Action, bucket: str, key: bytes, version: str | None, facts: Facts,
        params: Params = NO_PARAMS,
    ) -> Permit | None:  # fmt: skip
        """Like `permit`, for one of many keys, but return None if a policy or the bucket's rules refuse. Uses cached
        rules, so call `look` first."""
        ask = Ask(principal, action, bucket, key, version, facts, params)
        self._check(ask)
        if principal.limits:
            await self._pacer.step()
            if self._refusal(ask) is not None:
                return None
        return self._fast_permit(ask) or await self._judged(ask, cached=True)

    async def offer_deletions(
        self, principal: Principal, bucket: str, items: Sequence[Deletion], facts: Facts
    ) -> list[Permit | Forbidden]:
        """Like `offer` for each deletion, with the error from `refused` in place of None. Raises BucketChanged if the
        rights change meanwhile, and so does any use of the permits afterwards."""
        asks = [
            Ask(principal, Action.DeleteObject, bucket, item.key, item.version, facts, NO_PARAMS)
            for item in items
        ]
        for ask in asks:
            self._check(ask)
        record, rights = await self.look(bucket, cached=True)
        read = await self._judge_by(record, rights).read_ahead(asks)
        asks = [ask._replace(params=params) for ask, params in zip(asks, read, strict=True)]
        permits = []
        for ask, item in zip(asks, items, strict=True):
            permits.append(await self._deletion(ask, item.conditions))
            if rights_id(self.cached(bucket) or record) != rights_id(record):
                raise BucketChanged(f"the rights in bucket {bucket!r} changed meanwhile; try again")
        return permits

    async def _deletion(self, ask: Ask, conditions: Conditions | None) -> Permit | Forbidden:
        if (permit := await self.offer(*ask)) is None:
            return await self.refused(*ask)
        permit.restarts = True  # otherwise one key that is no longer allowed would stop all
        if _compares(conditions) and not await permit._may_compare(permit._judge()):
            return _not_comparable(ask)
        return permit

    async def refused(
        self, principal: Principal, action: Action, bucket: str, key: bytes, version: str | None, facts: Facts,
        params: Params = NO_PARAMS,
    ) -> Forbidden:  # fmt: skip
        """The error for a request that got no permit. It names the sender's policy if that refuses, else the bucket's."""
        ask = Ask(principal, action, bucket, key, version, facts, params)
        if principal.limits:
            refusal = self._refusal(ask) or await (await self._judge(bucket)).refusal(ask)
            if refusal is not None:
                return limited(ask, refusal)
        known = self.cached(bucket)
        if known is None or not (shares := await self._shares(principal, known, facts)):
            return await self._with_cause(forbidden(action, bucket, key, version, params), ask)
        if any(s.allows(ask, replace(known, versioning=ENABLED)) != s.allows(ask, known) for s in shares):
            return unversioned(known)
        return await self._with_cause(not_shared(ask), ask)

    async def _with_cause(self, error: Forbidden, ask: Ask) -> Forbidden:
        """Add a note for the access log, which the sender does not see."""
        known = self._objects.rights.known(ask.bucket)
        with suppress(AtollError):
            if known is not None and (why := await self._judge_by(*known).why_refused(ask)):
                error.add_note(why)
        return error

    async def explain(
        self, principal: Principal, name: str, bucket: str, key: bytes, asking: Facts | None = None
    ) -> Explanation:
        """Whether `permit` would allow a plain S3 request for the action `name`, and by what. Conditions see the address
        and TLS of `asking`. Opens nothing."""
        ask = simulated_ask(principal, name, bucket, key, asking)
        what = f"{ask.action.policy_name(ask.version)}{_object_of(ask)}"
        try:
            if ask.action.has_rules:
                with suppress(NotFound):
                    await self.look(bucket)
            with separate_permits():  # and in a task of its own, which acts for the other sender
                permit = await asyncio.ensure_future(self.permit(*ask))
        except Limited as error:
            denied_by = error.refusal and error.refusal.denied_by
            return Explanation(False, str(error), (denied_by,) if denied_by else ())
        except Forbidden:
            judge = await self._judge(bucket)
            await judge.verdict(ask)
            if principal.caller.tenant != (await self.look(bucket, cached=True))[0].tenant:
                return Explanation(
                    False, f"the bucket is another tenant's, and its rules do not allow {what}"
                )
            return Explanation(False, f"statement {judge.statement} of the bucket's policy denies {what}")
        except (Denied, NotFound) as error:
            return Explanation(False, str(error))
        return await self._explain_allowed(permit, what)

    async def _explain_allowed(self, permit: Permit, what: str) -> Explanation:
        ask, cited = permit.ask, list[StatementRef]()
        if ask.principal.limits and permit.bucket is not None:
            await permit._judge().refusal(ask, cited)
        elif refusal := layers_of(ask.principal).refusal(ask, self._now_s(), allowing=cited):
            only = ", so a list has only the buckets that the key may list"
            return Explanation(False, refusal.sentence(only), tuple(filter(None, [refusal.denied_by])))
        by = [str(stmt) for stmt in cited] + ["the grants of the access key"] * (
            ask.principal.grants is not None
        )
        if permit.share is not None:
            by.append(f"a share of {permit.share.maker.name}")
        elif not permit.own:
            by.append("the rules of the bucket, which is another tenant's")
        if not by:
            whose = "the bucket is its tenant's" if permit.bucket else "it acts for its tenant"
            return Explanation(True, f"{what} is allowed: the key has no policy or grants, and {whose}")
        return Explanation(True, f"{what} is allowed by {' and by '.join(by)}", tuple(cited))

    async def look(self, bucket: str, *, cached: bool = False) -> tuple[Bucket, Mapping[str, str]]:
        """Return a bucket of any tenant with its rights, for steps before authorization, such as CORS. Opens nothing."""
        with as_system():
            return await self._objects.rights.judging(bucket, cached=cached)

    async def find(self, principal: Principal, bucket: str) -> Bucket:
        """Return a bucket of the sender's tenant. For a handler that knows no key yet. Opens nothing."""
        with acting_for(principal.caller.tenant):
            return await self._objects.buckets.find(bucket)

    async def reach(
        self, principal: Principal, bucket: str, facts: Facts, *, cached: bool = False
    ) -> tuple[Bucket, Mapping[str, str]]:
        """Like `find`, but a share in the bucket also suffices (PEOPLE-5). Returns the bucket and its rights."""
        known = self.cached(bucket)
        if not cached or known is None or not await self._shares(principal, known, facts):
            try:
                with acting_for(principal.caller.tenant):
                    return await self._objects.rights.judging(bucket, cached=cached)
            except NotFound:
                cached = False
        found = await self.look(bucket, cached=cached)
        if found[0].tenant != principal.caller.tenant and not await self._shares(principal, found[0], facts):
            raise of_other_tenant(bucket)
        return found

    def cached(self, bucket: str) -> Bucket | None:
        """The bucket's record in this peer's cache, which may be outdated."""
        return self._objects.buckets.known(bucket)

    # --- the sender's own limits

    @staticmethod
    def check(principal: Principal, action: Action, bucket: str = "", key: bytes = b"") -> None:
        """Raise Denied unless the sender's role and grants allow the action. For a listing, `key` is the prefix."""
        match action.rule.needs:
            case Needs.CREDENTIALS if principal is ANONYMOUS:
                raise Forbidden("this needs credentials; sign in, or use an access key")
            case Needs.VIEWER if not principal.sees_cluster:
                principal.need_operator()
            case Needs.OPERATOR:
                principal.need_operator()
            case Needs.ANY_GRANT if not principal.sees_bucket(bucket):
                principal.need(READ, bucket)
            case Needs.READ_KEY | Needs.READ_PREFIX:
                principal.need(READ, bucket, key)
            case Needs.WRITE_KEY:
                principal.need(WRITE, bucket, key)
            case Needs.PUBLISH_KEY:
                principal.need(WRITE, bucket, key)
                principal.need(READ, bucket, key)
            case Needs.UNLOCK_KEY:
                principal.need(WRITE, bucket, key)
                principal.need_unlock()
            case Needs.READ_ALL:
                principal.need(READ, bucket)
            case Needs.WRITE_ALL:
                principal.need(WRITE, bucket)
            case Needs.NO_GRANTS:
                principal.need_no_grants(bucket)

    def need_undenied(
        self, principal: Principal, actions: str, facts: Facts, params: Params = NO_PARAMS
    ) -> None:
        """Raise Denied if a policy of the sender denies one of these DENIABLE actions (`vocabulary`)."""
        ask = Ask(principal, Action.Authenticated, "", b"", None, facts, params)
        if (refusal := account_refusal(ask, actions, self._now_s())) is not None:
            raise limited(ask, refusal)

    def _check(self, ask: Ask) -> None:
        principal, action = ask.principal, ask.action
        if action.has_rules:
            # An unsigned request has no key that could limit it. The bucket's rules decide.
            if principal.grants is None or principal is ANONYMOUS:
                return
        elif principal is ANONYMOUS and action is not Action.Anybody:
            action = Action.Authenticated
        key = (ask.params.prefix or b"") if action.rule.needs is Needs.READ_PREFIX else ask.key
        self.check(principal, action, ask.bucket, key)

    def _refusal(self, ask: Ask) -> Refusal | None:
        """Why the sender's policies refuse, as far as that is known without the bucket. `Judge` decides the rest."""
        layers, action = layers_of(ask.principal), ask.action
        now_s = self._now_s() if layers.keys else 0.0
        if action.has_rules:
            return layers.refusal(ask, now_s, undecided=STORED_STATE_KEYS)
        if action is Action.CreateBucket:
            return layers.refusal(ask, now_s)
        if action is Action.DescribeBucket and not layers.sees_bucket(ask, ask.bucket, now_s):
            return layers.refusal(ask._replace(action=Action.ListBucket), now_s)
        return None  # a list of buckets is filtered instead (`Permit.shows`)

    def _now_s(self) -> float:
        return self._replica.env.wall_us() / 1e6

    # --- the bucket's rules

    async def _judge(self, bucket: str) -> Judge:
        return self._judge_by(*await self.look(bucket, cached=True))

    def _judge_by(self, bucket: Bucket, rights: Mapping[str, str]) -> Judge:
        return Judge(self._objects, self._replica, self._matching_shares, bucket, rights)

    async def _matching_shares(self, ask: Ask, bucket: Bucket) -> list[Share]:
        fitting = []
        for share in await self._shares(ask.principal, bucket, ask.facts):
            with suppress(Denied):
                self._check(ask._replace(principal=share.maker))  # PEOPLE-2
                fitting += [share] if share.allows(ask, bucket) else []
        return fitting

    def _fast_permit(self, ask: Ask) -> Permit | None:
        """The fast path: the bucket is cached, belongs to the sender's tenant, and has no policy."""
        known = self._objects.rights.known(ask.bucket)
        if known is None or known[0].tenant != ask.principal.caller.tenant or POLICY in known[1]:
            return None
        if known[0].more and known[0].is_closed:
            return None
        if ask.principal.limits and (ask.version == NULL or layers_of(ask.principal).asks_store):
            return None
        permit = Permit(self, ask, known[0].tenant, known[0], known[1])
        return self._open(permit) if not JUDGED.get() or permit.chain() else None

    async def _judged(self, ask: Ask, *, cached: bool = False) -> Permit | None:
        await self._pacer.step()
        if ask.facts.is_s3 or is_root_policy_change(ask):
            bucket, rights = await self.look(ask.bucket, cached=cached)
        else:
            bucket, rights = await self.reach(ask.principal, ask.bucket, ask.facts, cached=cached)
        if bucket.is_closed:  # BUCKET-6; before its rights, which allow nothing yet
            if not cached:
                raise BucketClosed
            return await self._judged(ask)
        permit = Permit(self, ask, bucket.tenant, bucket, rights)
        if not await permit.judged_by(bucket, rights, alone=permit.chain()):
            return None
        if ask.action.rule.scope is Scope.POLICY and not permit.own:
            raise Forbidden(
                "Only the bucket's own tenant may use its policy.", code="MethodNotAllowed", status=405
            )
        if is_root_policy_change(ask) and bucket.tenant != ask.principal.caller.tenant:
            ask.facts.audit("bucket.change", bucket.name)
        return self._open(permit)

    @staticmethod
    def _open(permit: Permit) -> Permit:
        """Let the running request act for the sender, and find the permit's bucket (GATE-1)."""
        CALLER.set(permit.ask.principal.caller)
        if permit.ask.action is _PUT:
            PAYER.set(permit.share and permit.share.maker.caller.user)  # PEOPLE-6
        opened = JUDGED.get()
        if opened is None:
            JUDGED.set(opened := {})
        if permit.ask.action.on_bucket:
            opened[permit.ask.bucket] = permit
        return permit


class Visibility:
    """Decides which further names one response may reveal: those that the sender could list. Opens nothing."""

    def __init__(self, gate: Gate, principal: Principal, facts: Facts) -> None:
        self._gate = gate
        self._principal = principal
        self._facts = facts
        self._judges: dict[str, Judge | None] = {}

    async def has(self, bucket: str, key: bytes) -> bool:
        if not self._principal.may(READ, bucket, key):
            return False
        await self._gate._pacer.step()
        if bucket not in self._judges:
            self._judges[bucket] = await self._judge(bucket)
        params = Params(prefix=key[: key.rfind(b"/") + 1], delimiter=b"/")
        ask = Ask(self._principal, Action.ListBucket, bucket, b"", None, self._facts, params)
        if (judge := self._judges[bucket]) is None:
            return not self._principal.limits or self._gate._refusal(ask) is None
        return await judge.verdict(ask) is not Verdict.REFUSED

    async def _judge(self, name: str) -> Judge | None:
        """None if no policy hides anything, or if the sender's tenant no longer has the bucket."""
        try:
            bucket, rights = await self._gate.look(name)
        except NotFound:
            return None
        hides = (
            POLICY in rights or self._principal.limits
        ) and bucket.tenant == self._principal.caller.tenant
        return self._gate._judge_by(bucket, rights) if hides else None


class Permit(Judged):
    """Permission for one request to take one action, and its handle to the objects. `bucket` and `rights` are those by
    which it was judged; None and {} if no bucket rules apply. `share`: the share that allows it, if any."""

    __slots__ = (
        "_compares", "_earlier", "_gate", "_verdict", "ask", "bucket", "check_rights", "objects", "restarts", "rights",
        "share",
    )  # fmt: skip

    def __init__(
        self, gate: Gate, ask: Ask, tenant: bytes | None, bucket: Bucket | None = None, rights: Mapping[str, str] = NONE
    ) -> None:  # fmt: skip
        self.tenant = tenant
        self.rights_id = None if bucket is None else rights_id(bucket)
        self.ask = ask
        self.bucket = bucket
        self.rights = rights
        self.objects = gate._objects
        self._gate = gate
        self.share: Share | None = None
        self.confirm, self.lone_keys = None, ()
        self._verdict = _ALLOWED
        self._earlier: Permit | None = None
        self._compares = False
        self.restarts = False
        """Whether new rights make the request fail with BucketChanged, so that it starts again."""
        self.check_rights: Callable[[Mapping[str, str]], None] | None = None
        """A check by the handler that new rights have to pass, too. It raises to refuse the request."""

    # --- for handlers

    @property
    def deletions(self) -> Deletions:
        """Deletes many objects, each of which needs a permit."""
        return self._gate._deletions

    @property
    def own(self) -> bool:
        """Whether the bucket belongs to the sender's tenant."""
        return self.bucket is None or is_owner(self.ask, self.bucket)

    @property
    def allows_all(self) -> bool:
        """Whether no policy and no rule of the bucket refuses the sender anything. Grants may."""
        return POLICY not in self.rights and self.own and not self.ask.principal.limits

    async def allows(self, action: Action, key: bytes | None = None, head: Head | None = None) -> bool:
        """Whether the sender may also take this action: on the same key and version, or on the current version of `key`.
        `head`: that object's, if the handler has read it."""
        ask = self.ask._replace(action=action, params=Params(head=head, lock=self.ask.params.lock))
        if key is not None:
            ask = ask._replace(key=key, version=None)
        try:
            self._gate._check(ask)
        except Denied:
            return False
        return self.allows_all or await self._judge().verdict(ask) is not Verdict.REFUSED

    def need_also(self, *actions: Action) -> None:
        """Raise Denied unless the sender's policies allow these actions too, such as the settings of a new bucket."""
        for action in actions if self.ask.principal.limits else ():
            ask = self.ask._replace(action=action)
            if (refusal := layers_of(ask.principal).refusal(ask, self._gate._now_s())) is not None:
                raise limited(ask, refusal)

    async def hides_missing(self) -> bool:
        """Whether the sender must not learn that the key is missing (ACCESS-1)."""
        knows = not self.ask.key or self.own or self.share is not None
        return not knows and not await self._judge().may_list(self.ask)

    def guard(self, conditions: Conditions | None) -> Conditions | None:
        """Return the conditions for a write or deletion of the key: the client's, and that of ACCESS-2."""
        user = self.ask.principal.caller.user
        if self.ask.action is _PUT and self.ask.facts.is_s3 and not self.own:
            return _OutsiderConditions(user=user, requested=conditions, permit=self)
        if self._verdict is not Verdict.OWN_OBJECTS:
            return conditions
        return replace(conditions or Conditions(), user=user)

    async def guarded(self, conditions: Conditions | None) -> Conditions | None:
        """Like `guard`. Raises Denied if the conditions compare an ETag or size that the sender may neither read nor
        list: the outcome would reveal what the object holds."""
        if _compares(conditions):
            if not await self._may_compare(self._judge()):
                present = await self._gate.look(self.ask.bucket)  # GATE-2
                if not await self._may_compare(self._gate._judge_by(*present)):
                    raise _not_comparable(self.ask)
            self._compares = True
        return self.guard(conditions)

    async def _may_compare(self, judge: Judge) -> bool:
        read = self.ask._replace(action=Action.GetObject, params=NO_PARAMS)
        try:
            self._gate._check(read)
        except Denied:
            return False
        return await judge.verdict(read) is not Verdict.REFUSED or (
            read.principal.may(READ, read.bucket, read.key) and await judge.may_list(read)
        )

    async def may_bypass(self) -> bool:
        """Whether the sender may override a retention in governance mode."""
        return await self.allows(Action.BypassGovernanceRetention, head=self.ask.params.head)

    async def narrowed(self, item: Deletion) -> Deletion:
        """Limit a requested deletion to what this permit allows."""
        return item._replace(
            conditions=self.guard(item.conditions), bypass=item.bypass and await self.may_bypass()
        )

    async def need_tags(self, head: Head) -> None:
        """For the source of a copy that keeps its tags: raise Denied unless the sender may read them."""
        if head.tags and not self.allows_all:
            await self._gate.permit(
                *self.ask._replace(action=Action.GetObjectTagging, params=Params(head=head))
            )

    @property
    def lists_below(self) -> bool:
        policy = policy_in(self.rights, self.ask.bucket)
        senders = [self.ask.principal, *([self.share.maker] if self.share else ())]
        keys = [key for sender in senders if sender.limits for key in layers_of(sender).keys]
        return LISTING_KEYS.isdisjoint([*keys, *(policy.keys if policy else ())])

    @property
    def only_uploads_of(self) -> bytes | None:
        """The user whose uploads a listing may show; None for all."""
        return self.share and self.ask.principal.caller.user

    def begun_by(self) -> More | None:
        """The optional fields that, with its user, identify the sender as the initiator of a new multipart upload."""
        return fields.UNSIGNED.into(None, self.ask.principal is ANONYMOUS)

    def shows(self, bucket: str, key: bytes | None = None) -> bool:
        """Whether a list may show this bucket; or, in a listing that has a permit of its own, this key."""
        principal = self.ask.principal
        if key is not None:
            return principal.may(READ, bucket, key)
        return principal.sees_bucket(bucket) and (
            not principal.limits or layers_of(principal).sees_bucket(self.ask, bucket, self._gate._now_s())
        )

    @property
    def shows_totals(self) -> bool:
        """Whether the sender may know of all buckets of its tenant, and so learn what they hold together."""
        principal, ask = self.ask.principal, self.ask._replace(action=Action.ListAllMyBuckets, bucket="")
        return principal.grants is None and (
            not principal.limits or layers_of(principal).refusal(ask, self._gate._now_s()) is None
        )

    def shows_policy(self, bucket: Bucket) -> bool:
        """Whether the sender may read the policy of a bucket that a list shows. Operators may not, in other tenants."""
        principal = self.ask.principal
        if principal.limits:
            ask = self.ask._replace(action=Action.GetBucketPolicy, bucket=bucket.name)
            if layers_of(principal).refusal(ask, self._gate._now_s()) is not None:
                return False
        return principal.caller.tenant == bucket.tenant and principal.may(READ, bucket.name)

    def of_tenant(self, tenant: bytes) -> AbstractContextManager[None]:
        """Within a `with` block, an operator finds the buckets of this tenant. Never for access to their objects."""
        self.ask.principal.need_operator()
        return acting_for(tenant)

    def everywhere(self) -> AbstractContextManager[None]:
        """As `of_tenant`, for the buckets of all tenants."""
        self.ask.principal.need_operator()
        return as_system()

    # --- when rights change (GATE-2)

    def chain(self) -> bool:
        """Chain this permit to the request's earlier ones for its bucket. Return whether they have the same rights."""
        earlier = (JUDGED.get() or {}).get(self.ask.bucket)
        if not isinstance(earlier, Permit) or earlier.bucket is None:
            return True
        self._earlier, self.confirm, self.lone_keys = earlier, earlier.confirm, earlier.lone_keys
        self.restarts = earlier.restarts
        return (earlier.tenant, earlier.rights_id) == (self.tenant, self.rights_id)

    async def judged_by(self, bucket: Bucket, rights: Mapping[str, str], *, alone: bool) -> bool:
        """Whether these rights allow this permit and, unless `alone`, the earlier ones. If so, adopt them."""
        judge, verdicts = self._gate._judge_by(bucket, rights), []
        p: Permit | None = self
        while p is not None:
            if (verdict := await judge.verdict(p.ask)) is Verdict.REFUSED:
                return False
            verdicts.append((p, verdict, judge.share if verdict is Verdict.SHARED else None))
            if p._compares and not await p._may_compare(judge):
                raise _not_comparable(p.ask)
            if p.check_rights is not None:
                p.check_rights(rights)
            p = None if alone else p._earlier
        for p, verdict, share in verdicts:
            p.bucket, p.rights, p.rights_id, p._verdict = (bucket, rights, rights_id(bucket), verdict)
            p.share = share
            if share is not None:
                self._depend_on(p.ask, bucket)
                if p.ask.action in LISTING and not share.is_prefix:
                    # Always include `share.key`: the share may be revoked by now, and an empty tuple would hide nothing.
                    self.lone_keys += (share.key, *await judge.lone_keys(p.ask))
        return True

    def _depend_on(self, ask: Ask, bucket: Bucket) -> None:
        if self.confirm is None or ask.action in WRITING:
            self.confirm = partial(_confirm_shared, bucket.id, ask.action in WRITING)

    async def judge_again(self) -> None:
        """Check all that the request has asked against the bucket's new rights, unless it `restarts`."""
        if self.restarts:
            return
        bucket, rights = await self._gate.look(self.ask.bucket, cached=True)
        if self.rights_id != rights_id(bucket) and not await self.judged_by(bucket, rights, alone=False):
            raise Forbidden(
                f"the policy of bucket {bucket.name!r} denies this; see `atoll bucket policy {bucket.name}`"
            )

    def _judge(self) -> Judge:
        assert self.bucket is not None, "the action is about a bucket"
        return self._gate._judge_by(self.bucket, self.rights)


@dataclass(frozen=True, slots=True, kw_only=True)
class _OutsiderConditions(Conditions):
    """Conditions of an upload from outside the bucket's tenant. The rights may change while it runs, so only the commit
    decides whether ACCESS-2 limits it to the objects of `user`."""

    requested: Conditions | None
    permit: Permit

    def refusal(self, current: Head | None) -> Conflict | Denied | NotFound | None:
        user = self.user if self.permit._verdict is Verdict.OWN_OBJECTS else None
        return replace(self.requested or Conditions(), user=user).refusal(current)


def _confirm_shared(id: bytes, writes: bool, bucket: Bucket) -> None:
    """A share was judged by a cached record. The present one may be another bucket's, or keep no versions (PEOPLE-4)."""
    if bucket.id != id:
        raise no_such_bucket(bucket.name)
    if writes and bucket.versioning != ENABLED:
        raise unversioned(bucket)
