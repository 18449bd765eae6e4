"""Evaluates a sender's policies (`Principal.limits`) for a request.

LAYERS-1  A request needs an Allow in every layer and a Deny in none, besides all else that the gate asks for. So a further
    layer never widens a right. A policy that is missing or cannot be read denies everything.
LAYERS-2  A sender opens nothing to others, by an ACL or a bucket's policy, that its own policies withhold from it.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final, Literal, NamedTuple

from peer.identity.access.actions import Action, Scope
from peer.identity.access.facts import ACL_KEY, SIGNED_BY_HEADER, Ask, Params, no_facts, views
from peer.identity.access.identity import Numbered, account_denials, read
from peer.identity.access.policy import (
    ALLOW,
    DENY,
    HEADER_KEYS,
    OBJECT_TAG,
    ON_OBJECTS,
    Fact,
    Pattern,
    Policy,
    PolicyError,
    Statement,
)
from peer.identity.access.rules import CANNED, SAME
from peer.identity.accounts.principal import Layer, NamedPolicy, Principal

STORED_STATE_KEYS: Final = (OBJECT_TAG, *HEADER_KEYS)
"""Prefixes of the condition keys whose values may depend on the bucket, an object or an upload."""
LIST_ALL: Final = "s3:ListAllMyBuckets"
DISCOVERY: Final = ("s3:ListBucket", "s3:GetBucketLocation")
"""Without LIST_ALL, S3's list of buckets has those on which the sender may take one of these actions, as in MinIO."""
_ALL: Final = (Pattern("*"),)
_UNREADABLE: Final = (Numbered(0, "", Statement(DENY, frozenset(), True, _ALL, False, _ALL, False, ())),)
_OWNERS: Final = {"user": "the user", "key": "the access key", "session": "the temporary key"}


class StatementRef(NamedTuple):
    """A statement of a policy in a layer. Number 0 stands for a policy that is missing or cannot be read."""

    of: Literal["user", "key", "session"]
    policy: NamedPolicy
    number: int
    sid: str
    statement: Statement

    def __str__(self) -> str:
        policy = f"policy {self.policy.name!r}" if self.policy.name else "the policy"
        policy += f" of {self.policy.via or _OWNERS[self.of]}"
        if not self.number:
            return f"{policy}, which is missing or unreadable,"
        return f"statement {self.number}{f' ({self.sid[:80]})' if self.sid else ''} of {policy}"


class Refusal(NamedTuple):
    """Why a sender's policies refuse an action: a statement denies it, or none of `layer` allows it."""

    action: str
    layer: Layer
    denied_by: StatementRef | None

    def sentence(self, what: str) -> str:
        """`what`: the object of the action, with a space and a preposition before it."""
        if self.denied_by is not None:
            return f"{self.denied_by} denies {self.action}{what}"
        names = [f"{p.name} of {p.via}" if p.via else p.name for p in self.layer.policies]
        has = ", ".join(filter(None, names[:10])) if names else "it has none"
        return f"no policy of {_OWNERS[self.layer.of]}{f' ({has})' if has else ''} allows {self.action}{what}"


class _ActionRules(NamedTuple):
    """The statements of one layer that name one action."""

    layer: Layer
    denying: tuple[StatementRef, ...]
    allowing: tuple[StatementRef, ...]

    def allows(self, resource: str, view: Fact) -> bool:
        return _any_reaches(self.allowing, resource, view) and not _any_reaches(self.denying, resource, view)


class Layers:
    """The parsed policies of one sender. Get them from `layers_of`."""

    def __init__(self, limits: tuple[Layer, ...], name: str) -> None:
        self._layers = [(layer, tuple(_cited(layer, name))) for layer in limits]
        self._by_action: dict[str, tuple[_ActionRules, ...]] = {}
        self._unconditional: set[str] = set()
        """The actions in `_by_action` whose statements have no conditions."""
        self.keys = frozenset(
            condition.key
            for _, cited in self._layers
            for rule in cited
            for condition in rule.statement.conditions
        )
        self.needs_tags = any(key.startswith(OBJECT_TAG) for key in self.keys)
        self.needs_headers = any(key.startswith(HEADER_KEYS) for key in self.keys)
        self.asks_store = self.needs_tags or self.needs_headers
        """Whether a condition has a key of STORED_STATE_KEYS."""

    @property
    def statements(self) -> list[list[Statement]]:
        return [[rule.statement for rule in cited] for _, cited in self._layers]

    def refusal(
        self, ask: Ask, now_s: float, *, encrypted: bool = False, undecided: tuple[str, ...] = (),
        allowing: list[StatementRef] | None = None,
    ) -> Refusal | None:  # fmt: skip
        """None if the layers allow the request (LAYERS-1). `undecided`: as in `RequestedAction`. The statements that allow
        it are added to `allowing`."""
        resource = f"{ask.bucket}/{ask.key.decode('utf-8', 'replace')}" if ask.key else ask.bucket
        action, first = ask.action.policy_name(ask.version), None
        has_parts = ask.params.also or ask.params.tags or ask.action is Action.PutObjectAcl
        if not has_parts and action in self._unconditional:
            return self._refusal(action, resource, no_facts, undecided, allowing)
        for view in views(ask, self.keys, now_s, encrypted=encrypted):
            why = self._refusal(action, resource, view, undecided, allowing)
            if why is None and has_parts:
                why = self._part_refusal(ask, resource, view, undecided)
            if why is None:
                return None
            first = first or why
        return first

    def _part_refusal(
        self, ask: Ask, resource: str, view: Fact, undecided: tuple[str, ...]
    ) -> Refusal | None:
        for part, needs_allow in _parts(ask):
            why = self._refusal(part.policy_name(ask.version), resource, view, undecided, None, needs_allow)
            if why is not None:
                return why
        return None

    def _refusal(
        self, action: str, resource: str, view: Fact, undecided: tuple[str, ...], allowing: list[StatementRef] | None,
        needs_allow: bool = True,
    ) -> Refusal | None:  # fmt: skip
        no_allow = None
        for layer, denying, allows in self._by_action.get(action) or self._rules_for(action):
            for rule in denying:
                if rule.statement.reaches(resource, view, undecided):
                    return Refusal(action, layer, rule)
            for rule in allows:
                if rule.statement.reaches(resource, view, undecided):
                    if allowing is not None:
                        allowing.append(rule)
                    break
            else:
                no_allow = no_allow or Refusal(action, layer, None)
        return no_allow if needs_allow else None

    def _rules_for(self, action: str) -> tuple[_ActionRules, ...]:
        if action not in self._by_action:
            self._by_action[action] = tuple(
                _ActionRules(layer, _naming(cited, action, DENY), _naming(cited, action, ALLOW))
                for layer, cited in self._layers
            )
            named = [rule for each in self._by_action[action] for rule in (*each.denying, *each.allowing)]
            if not any(rule.statement.conditions for rule in named):
                self._unconditional.add(action)
        return self._by_action[action]

    # --- names of buckets

    def sees_bucket(self, ask: Ask, bucket: str, now_s: float) -> bool:
        """Whether the sender may learn that a bucket exists: each layer allows LIST_ALL, or one of DISCOVERY in the bucket.
        At the API any Allow in the bucket will do, so that users find their folders, unless all of DISCOVERY are denied."""
        ask = ask._replace(params=Params(prefix=b"", delimiter=b"/"))
        view = next(views(ask, frozenset(), now_s, encrypted=False))
        for at, (_, cited) in enumerate(self._layers):
            discovery = [self._rules_for(rule)[at] for rule in DISCOVERY]
            if self._rules_for(LIST_ALL)[at].allows("", view) or any(
                rule.allows(bucket, view) for rule in discovery
            ):
                continue
            if (
                ask.facts.is_s3
                or all(_any_reaches(rule.denying, bucket, view) for rule in discovery)
                or not any(
                    rule.statement.effect == ALLOW and _touches(rule.statement, bucket) for rule in cited
                )
            ):
                return False
        return True

    # --- what a sender may open to others (LAYERS-2)

    def withheld(self, action: str, bucket: str, keys: str) -> Refusal | None:
        """None if the sender may unconditionally act on the bucket, or on all keys of a pattern. Errs towards refusing."""
        on_objects = action.lower() in ON_OBJECTS
        for layer, denying, allowing in self._rules_for(action):
            for rule in denying:
                spanning = any(pattern.may_match_in(bucket) for pattern in rule.statement.resources)
                if _touches(rule.statement, bucket) or (spanning and not rule.statement.other_resources):
                    return Refusal(action, layer, rule)
            sure = [rule.statement for rule in allowing if not rule.statement.conditions]
            if not any(_spans(rule, bucket, keys) if on_objects else rule.is_on(bucket) for rule in sure):
                return Refusal(action, layer, None)
        return None


def layers_of(principal: Principal) -> Layers:
    return _layers(principal.limits, principal.name)


def account_refusal(ask: Ask, actions: str, now_s: float) -> Refusal | None:
    """The statement, if any, that denies one of these DENIABLE actions. Session policies are skipped: they apply only
    to their temporary key, which can take none of these actions."""
    view = next(views(ask, frozenset(SIGNED_BY_HEADER), now_s, encrypted=False))
    for layer in (item for item in ask.principal.limits if item.of != "session"):
        for policy in layer.policies:
            for item in _account_denials(policy.text, ask.principal.name):
                named = next(filter(item.statement.names, actions.split()), None)
                if named and item.statement.reaches("", view, ()):
                    return Refusal(named, layer, StatementRef(layer.of, policy, *item))
    return None


def opened_by(policy: Policy, bucket: str) -> Iterator[tuple[str, str]]:
    """Yield each action that a bucket's policy may allow to somebody, with a pattern of the keys."""
    actions = [action for action in Action if action.rule.scope is Scope.BUCKET]
    names = dict.fromkeys(action.policy_name(version) for action in actions for version in (None, "null"))
    for statement in (s for s in policy.statements if s.effect == ALLOW):
        parts = [resource.text.partition("/") for resource in statement.resources]
        keys = {"*" if "*" in name else key for name, slash, key in parts if slash or "*" in name}
        for action in filter(statement.names, names):
            if action.lower() in ON_OBJECTS:
                yield from ((action, key) for key in (["*"] if statement.other_resources else sorted(keys)))
            elif statement.is_on(bucket):
                yield action, ""


def opened_by_acl(acl: str) -> Iterator[tuple[str, str]]:
    return ((action.policy_name(None), "*") for action in Action if action.rule.acl in CANNED.get(acl, ()))


_layers = lru_cache(1000)(Layers)


@lru_cache(1000)
def _statements(text: str, name: str) -> tuple[Numbered, ...]:
    try:
        return read(text, name)
    except PolicyError:
        return _UNREADABLE


@lru_cache(1000)
def _account_denials(text: str, name: str) -> tuple[Numbered, ...]:
    return _UNREADABLE if _statements(text, name) is _UNREADABLE else account_denials(text, name)


def _cited(layer: Layer, name: str) -> Iterator[StatementRef]:
    for policy in layer.policies:
        has_variables = "$" in policy.text or "\\u" in policy.text  # if not, all senders share one parse
        for rule in _statements(policy.text, name if has_variables else ""):
            yield StatementRef(layer.of, policy, *rule)


def _parts(ask: Ask) -> Iterator[tuple[Action, bool]]:
    """The further actions that a request takes, and whether each needs an Allow. The tags of a new object only obey a
    Deny. A private ACL, which many clients send with every put, is no action."""
    for part in ask.params.also:
        if part is not Action.PutObjectAcl or ask.facts.fact(ACL_KEY) not in ("private", *SAME):
            yield part, part is not Action.PutObjectTagging
    if ask.action is Action.PutObject and ask.params.tags:
        yield Action.PutObjectTagging, False
    if ask.action is Action.PutObjectAcl:
        yield Action.GetObject, True  # LAYERS-2


def _naming(cited: Iterable[StatementRef], action: str, effect: str) -> tuple[StatementRef, ...]:
    return tuple(rule for rule in cited if rule.statement.effect == effect and rule.statement.names(action))


def _any_reaches(cited: Iterable[StatementRef], resource: str, view: Fact) -> bool:
    return any(rule.statement.reaches(resource, view, ()) for rule in cited)


def _touches(statement: Statement, bucket: str) -> bool:
    """Whether the statement's resources include the bucket or keys in it."""
    if statement.other_resources:
        return statement.is_on(bucket) or not any(
            _includes(pattern, f"{bucket}/*") for pattern in statement.resources
        )
    return any(pattern.bucket.matches(bucket) for pattern in statement.resources)


def _spans(statement: Statement, bucket: str, keys: str) -> bool:
    """Whether the statement's resources surely include all keys of the bucket that match a pattern."""
    if statement.other_resources:
        return not any(pattern.may_match_in(bucket) for pattern in statement.resources)
    return any(_includes(pattern, f"{bucket}/{keys}") for pattern in statement.resources)


def _includes(pattern: Pattern, other: str) -> bool:
    """Whether `pattern` certainly matches all that the pattern `other` does. Only a `*` can match a wildcard of `other`."""
    unknown = other.replace("*", "\0").replace("?", "\0")
    return pattern.text == other or ("?" not in pattern.text and pattern.matches(unknown))
