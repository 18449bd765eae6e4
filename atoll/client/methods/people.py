"""Users, tenants, access keys and targets of notifications: records, and the operations of both clients. No I/O."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any
from urllib.parse import quote

from atoll.client.methods.operations import Operation
from atoll.client.methods.policies import names
from atoll.client.model import Challenge, Record, format_time
from atoll.client.protocol import wire
from atoll.client.protocol.calls import (
    Call,
    Headers,
    Steps,
    Trace,
    every,
    given,
    json_request,
    limits,
    nothing,
    patch,
    read,
    remove,
    revoke,
    send,
)
from atoll.client.protocol.core import Core
from atoll.client.protocol.wire import Repeat, parse_json
from atoll.errors import Denied, Invalid, invalid_argument


@dataclass(frozen=True, slots=True)
class UserInfo(Record):
    """A user account."""

    name: str
    email: str
    phone: str
    role: str
    """One of user, viewer and operator."""
    tenant: str
    """The tenant whose buckets the user shares."""
    state: str
    """One of new (the e-mail address is not confirmed yet), active and disabled."""
    created: datetime
    max_bytes: int = 0
    """The user's quota of bytes. Here and in `max_objects`, 0 means no limit."""
    max_objects: int = 0
    password: bool = False
    """Whether the user has a password."""
    factors: tuple[str, ...] = ()
    """The kinds of the user's second factors. If there are any, one is needed to sign in."""
    signed_in: datetime | None = None
    """The time of the last sign-in, to the minute; None if none was recorded."""
    policies: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    confined: bool = False
    """What applies while the user has no policies and no groups. If true, the user then has no rights. If false, the user
    may then do everything in the tenant."""
    warning: str = ""
    """From `change_user`: a warning that no policy limits the user any more, or that a provider's rules will undo the
    change."""
    sso: bool = False
    """Whether the user signs in through a provider."""
    lapsed: bool = False
    """Whether the last sign-in is older than the provider's `lapse_s`. If so, the user's sessions and access keys do not
    work until the user signs in again."""

    _IF_SET = ("policies", "groups", "confined", "sso", "warning", "lapsed")


@dataclass(frozen=True, slots=True)
class TenantInfo(Record):
    """A tenant, which owns buckets. Its users share them."""

    name: str
    state: str
    """Either active or disabled."""
    created: datetime
    max_bytes: int = 0
    """The quota of bytes for all buckets of the tenant together. Here and in `max_objects`, 0 means no limit."""
    max_objects: int = 0


@dataclass(frozen=True, slots=True)
class Grant(Record):
    """A permission of an access key: to read or write the objects whose names begin with `prefix`. It applies to one bucket
    or, if `bucket` is None, to all buckets of the tenant."""

    bucket: str | None = None
    prefix: str = ""
    read: bool = False
    write: bool = False


@dataclass(frozen=True, slots=True)
class KeyInfo(Record):
    """An access key, with which programs can act for a user."""

    access_key: str
    user: str
    label: str
    created: datetime
    expires: datetime | None
    grants: tuple[Grant, ...] | None
    """Everything that the access key allows; None if it has all of its user's rights."""
    secret_key: str | None = None
    """The secret key. Only the results of `create_access_key` and `create_bucket_key` have it."""
    unlock: bool = False
    """Whether the access key may lift legal holds and bypass governance retention where it may write."""
    policies: tuple[str, ...] = ()
    policy: str = ""
    """The text of the access key's own policy."""
    made_by: str = ""
    """The parent key: the access key that created this one, if policies limit it. Whatever limits the parent has at any
    time apply to this key, too. When the parent ends, so does this key."""
    warning: str = ""
    """From `create_access_key`: a warning that some actions in the key's policy have no effect."""
    lapsed: bool = False
    """True if the key has stopped working until its user signs in again. Only `access_keys` sets this field."""
    last_used: str | None = None
    """The last day (UTC) on which the key is known to have been used, such as "2027-01-09". Only `access_keys` sets this
    field and the next two."""
    last_used_exact: bool | None = None
    """True if a later use is ruled out. Without `last_used`, the key was then never used."""
    unused_since: str | None = None
    """If `last_used` is not exact: the first day from which a use is ruled out, if there is one."""

    _IF_SET = (
        "policies", "policy", "made_by", "secret_key", "lapsed", "last_used", "last_used_exact", "unused_since",
    )  # fmt: skip
    _READ_ONLY = ("warning",)


@dataclass(frozen=True, slots=True)
class BucketKey:
    """The result of `create_bucket_key`."""

    key: KeyInfo
    earlier: tuple[str, ...]
    """The user's other access keys for this bucket alone, the oldest first. They stay valid."""
    made_with: str
    """The access key whose revocation also ends this one; empty if there is none."""

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> BucketKey:
        """Make it from the API's answer."""
        return cls(KeyInfo.from_json(entry), tuple(entry.get("earlier", ())), entry.get("made_with", ""))


@dataclass(frozen=True, slots=True)
class GivenKey:
    """The result of `give_access_key`."""

    key: KeyInfo
    new: bool
    changed: tuple[str, ...]
    """If the access key existed already: the names of the fields that were changed."""
    warning: str = ""
    """A warning that some actions in the access key's own policy have no effect."""
    ended: tuple[str, ...] = ()
    """With `plan`: describes the links, shares and access keys that would end with the old secret."""

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> GivenKey:
        """Make it from the API's answer."""
        return cls(
            KeyInfo.from_json({**entry, "warning": ""}),
            bool(entry.get("new")),
            tuple(entry.get("changed") or ()),
            str(entry.get("warning") or ""),
            tuple(entry.get("ended") or ()),
        )


@dataclass(frozen=True, slots=True)
class SignInLink(Record):
    """A link that signs a user in once."""

    url: str
    expires: datetime


@dataclass(frozen=True, slots=True)
class TargetInfo(Record):
    """A webhook that buckets may notify. Only operators get more than its name."""

    name: str
    url: str = ""
    local: bool = False
    """Whether the webhook may have a loopback or link-local address."""
    tenant: str | None = None
    """The tenant whose buckets may use the webhook; None for all tenants."""
    created: datetime | None = None
    secret: str | None = None
    """The key with which notifications are signed. Only the result of `create_target` has it."""

    _IF_SET = ("secret",)


class AccountOperations:
    """What a client can do with sessions, accounts and webhooks."""

    _core: Core

    @Operation
    def sign_in(
        self, user: str, password: str, code: Callable[[tuple[str, ...]], str] | None = None
    ) -> Steps[str]:
        """Sign a user in, and act for this user from now on. Returns the session's token, for `token=` of other clients.

        If a one-time code is needed as well, `code(factors)` is called. That function gets the kinds of factors that are
        accepted, and returns a code of one of them; if there are none, a recovery code. After many wrong passwords, even a
        user without a second factor may need a mailed code.

        Raises Denied for a wrong name, password or code, for a disabled account, and if a code is needed but `code` is
        None. Raises Unavailable (TooManyTries) after too many wrong tries.
        """
        # A repeated request makes a second session. Nobody can use the first, whose token was lost with the answer.
        body = {"user": user, "password": password}
        request = json_request("POST", "/v1/auth/login", "sign in", body, Repeat.SAME_RESULT)
        found = yield Call(request, _signed_in, ok=(200, 401))
        if isinstance(found, Challenge):
            if code is None:
                kinds = " or ".join(found.factors) or "a recovery code, because no other can be sent"
                raise Denied(f"sign in: a code is needed as well: {kinds}", status=401)
            answer = {"challenge": found.ticket, "code": code(found.factors)}
            found = yield Call(
                json_request("POST", "/v1/auth/code", "enter the code", answer, Repeat.NEVER), _token
            )
        self._core.act_with(found)
        return str(found)

    @Operation
    def sign_in_providers(self) -> Call[list[str]]:
        """Return the names of the providers through which people can sign in. Needs no credentials."""

        def parse(status: int, headers: Headers, body: bytes) -> list[str]:
            return [str(one["name"]) for one in parse_json(body, "providers").get("providers", ())]

        return Call(wire.Request("POST", "/v1/console", "providers", Repeat.FREELY), parse)

    @Operation
    def sign_in_by_link(self, code: str, verifier: str) -> Steps[str]:
        """Finish a single sign-on that a command has begun. `code` is the one-time code that the command has received.
        `verifier` is the secret whose SHA-256 hash the command gave when it began. Returns the session's token, as
        `sign_in` does."""
        body = {"link": code, "verifier": verifier}
        token = yield Call(json_request("POST", "/v1/auth/link", "sign in", body, Repeat.NEVER), _token)
        self._core.act_with(token)
        return str(token)

    @Operation
    def sign_out(self, *, everywhere: bool = False) -> Call[None]:
        """End the session of this client, or with `everywhere` all sessions of its user. The client goes on sending the
        ended token until the next `sign_in`. A client that uses an access key has no session, so the call ends nothing
        unless you give `everywhere`. Raises Denied for the root key, and for an access key with grants."""
        path = "/v1/auth/logout" + wire.query({"everywhere": "true" if everywhere else None})
        request = json_request(
            "POST", path, "sign out", {}, Repeat.ONCE if everywhere else Repeat.SAME_RESULT
        )
        return Call(request, nothing, ok=(204,), done_if=None if everywhere else Denied)

    @Operation
    def audit(
        self,
        since: datetime,
        until: datetime | None = None,
        *,
        user: str | None = None,
        kind: str | None = None,
        after: str | None = None,
    ) -> Call[tuple[list[dict[str, Any]], str | None]]:
        """Return one page of the audit log, oldest first, and a cursor. Pass the cursor as `after` to get the next page. On
        the last page, the cursor is None. A page may be empty although more follow. For operators.

        `user` selects the entries about what this user did, or what was done to the user. `kind` selects the kinds that
        begin with this text, such as "session". Times without a time zone are local times.
        """
        asked = {
            "since": format_time(since), "until": None if until is None else format_time(until),
            "user": user, "kind": kind, "after": after,
        }  # fmt: skip
        path = "/v1/audit" + wire.query(asked)
        return read(path, "audit log", lambda answer: (list(answer["events"]), answer.get("next")))

    @Operation
    def users(self, *, tenant: str | None = None, search: str | None = None) -> Steps[Sequence[UserInfo]]:
        """List the users, sorted by name. For operators. All methods that change users and tenants are for operators, too.

        `tenant` selects the users of one tenant, and `search` those with this text in their name or e-mail address. Giving
        both raises Invalid.
        """
        found = yield from every(
            "/v1/users", "users", "users", UserInfo.from_json, tenant=tenant, search=search
        )
        return sorted(found, key=lambda user: user.name.casefold())

    @Operation
    def user(self, name: str) -> Call[UserInfo]:
        """Return one user, by name or e-mail address. For operators. Raises NotFound."""
        return read(_path("users", name), f"user {name}", UserInfo.from_json)

    @Operation
    def create_user(
        self,
        name: str,
        *,
        password: str | None = None,
        email: str | None = None,
        phone: str | None = None,
        role: str | None = None,
        tenant: str | None = None,
        max_bytes: int | None = None,
        max_objects: int | None = None,
        policies: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        confined: bool = False,
        reuse_name: bool = False,
    ) -> Call[UserInfo]:
        """Create a user, who can sign in if a password is given. `role` is "user" (the default), "viewer" or
        "operator".

        Without `tenant`, a new tenant is created for a user or viewer, and an operator belongs to the tenant of the
        operators. Raises Invalid, NotFound for an unknown tenant, Conflict if the name or the e-mail address is taken,
        and UnknownOutcome after a lost answer.

        With `policies` or `groups`, or if `confined`, the user may only do what one of its policies allows.

        The name of a deleted user raises Conflict (NameRetired), unless you give `reuse_name`. The new user then gets all
        that policies allow by that name, such as a home folder.
        """
        body = given(name=name, password=password, email=email, phone=phone, role=role, tenant=tenant)
        body |= given(reuse_name=reuse_name or None)
        body |= given(
            policies=names(policies) or None, groups=names(groups) or None, confined=confined or None
        )
        body |= limits(max_bytes, max_objects)
        return send("POST", "/v1/users", f"create user {name}", body, UserInfo.from_json)

    @Operation
    def change_user(
        self,
        name: str,
        *,
        email: str | None = None,
        phone: str | None = None,
        role: str | None = None,
        tenant: str | None = None,
        state: str | None = None,
        max_bytes: int | None = None,
        max_objects: int | None = None,
        reset_factors: bool = False,
        end_sessions: bool = False,
        policies: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        confined: bool | None = None,
    ) -> Call[UserInfo]:
        """Change a user. Settings that you leave out stay as they are, with one exception. If an operator loses that role
        and you give no `tenant`, the user moves from the operators' tenant to a new one. Buckets stay in their tenant. If
        the user moves out of a tenant that was made for this user, and the tenant is then empty, it is deleted.

        `state` is "active", or "disabled", which also ends the user's sessions. A limit of 0 means no limit.
        `reset_factors` removes the second factors of a user who has lost them. `end_sessions` signs the user out
        everywhere. Raises NotFound, Invalid, and Conflict, as when you would demote or disable yourself. After an
        error, some changes may have been made.

        `policies` and `groups` replace the present ones. Policies and groups belong to a tenant. So when you move a user
        who has some, name those that the user is to have in the new tenant. A user who loses the last policy and
        group becomes confined, and may do nothing, unless you give `confined=False`.
        """
        body = given(
            email=email, phone=phone, role=role, tenant=tenant, state=state,
            reset_factors=reset_factors or None, end_sessions=end_sessions or None,
            policies=names(policies), groups=names(groups), confined=confined,
        )  # fmt: skip
        body |= limits(max_bytes, max_objects)
        return patch(_path("users", name), f"change user {name}", body, UserInfo.from_json)

    @Operation
    def set_user_password(self, name: str, password: str) -> Call[None]:
        """Set a user's password. All sessions of the user end within 5 seconds; access keys and share links stay valid.
        Raises NotFound or Invalid."""
        path, what = f"{_path('users', name)}/password", f"set the password of {name}"
        return Call(json_request("PUT", path, what, {"password": password}), nothing, ok=(204,))

    @Operation
    def make_sign_in_link(self, name: str, *, invite: bool = False, mail: bool = False) -> Call[SignInLink]:
        """Create a link that signs a user in without the password, once, within 15 minutes. The user still needs the
        second factor, if there is one. The link becomes void if all sessions of the user are ended, as by a new
        password. Raises NotFound, and Denied if the account is disabled or not confirmed yet.

        With `invite`, the link lets a user who has no password choose one, within 7 days. With `mail`, that invitation is
        also mailed to the user. Raises Conflict if it cannot be mailed."""
        body = {option: True for option, wanted in (("invite", invite), ("mail", mail)) if wanted}
        return send(
            "POST", f"{_path('users', name)}/link", f"make a link for {name}", body, SignInLink.from_json
        )

    @Operation
    def delete_user(self, name: str) -> Call[None]:
        """Remove a user with all access keys, sessions and share links. Buckets stay, because they belong to the
        tenant. A tenant that was made for the user is removed if it is empty. Raises NotFound, and Conflict for your
        own account."""
        return remove(_path("users", name), f"delete user {name}")

    @Operation
    def tenants(self) -> Steps[Sequence[TenantInfo]]:
        """List all tenants, sorted by name. For operators."""
        found = yield from every("/v1/tenants", "tenants", "tenants", TenantInfo.from_json)
        return sorted(found, key=lambda tenant: tenant.name.casefold())

    @Operation
    def tenant(self, name: str) -> Call[TenantInfo]:
        """Return one tenant. For operators. Raises NotFound."""
        return read(_path("tenants", name), f"tenant {name}", TenantInfo.from_json)

    @Operation
    def create_tenant(
        self, name: str, *, max_bytes: int | None = None, max_objects: int | None = None
    ) -> Call[TenantInfo]:
        """Create a tenant, whose users share buckets. Raises Invalid, Conflict if the name is taken, and UnknownOutcome
        after a lost answer."""
        body = {"name": name} | limits(max_bytes, max_objects)
        return send("POST", "/v1/tenants", f"create tenant {name}", body, TenantInfo.from_json)

    @Operation
    def change_tenant(
        self,
        name: str,
        *,
        state: str | None = None,
        max_bytes: int | None = None,
        max_objects: int | None = None,
    ) -> Call[TenantInfo]:
        """Change a tenant. What is not given stays as it is. `state` is "active", or "disabled" to lock its users out.
        A limit of 0 means no limit. Raises Conflict if you would disable your own tenant."""
        body = given(state=state) | limits(max_bytes, max_objects)
        return patch(_path("tenants", name), f"change tenant {name}", body, TenantInfo.from_json)

    @Operation
    def delete_tenant(self, name: str) -> Call[None]:
        """Remove a tenant. Raises Conflict if it still has users or buckets, and Denied for the operators' tenant."""
        return remove(_path("tenants", name), f"delete tenant {name}")

    @Operation
    def access_keys(self, *, user: str | None = None, everybody: bool = False) -> Steps[Sequence[KeyInfo]]:
        """List your access keys, the oldest first, including those that expired in the last week. Operators can ask for
        those of another user, or of all users (`everybody`). Raises Denied if your key has grants. With the root key, you
        must give `user` or `everybody`, or the method raises Invalid."""
        asked = {"user": user, "all": "true" if everybody else None}
        found = yield from every("/v1/keys", "access keys", "keys", KeyInfo.from_json, **asked)
        return sorted(found, key=lambda key: key.created)

    @Operation
    def create_access_key(
        self,
        *,
        label: str = "",
        expires: datetime | None = None,
        grants: Iterable[Grant] | None = None,
        user: str | None = None,
        unlock: bool = False,
        policies: Iterable[str] | None = None,
        policy: str | None = None,
    ) -> Call[KeyInfo]:
        """Create an access key, with which a program can act for you. Only this result has its secret.

        `grants` lists everything that the key allows. With None, the key has all your rights. `expires` needs a time zone.
        If this client's own access key expires, the new key expires at the same time by default. Asking for a later time
        raises Denied. Operators can create a key for another user. Raises Invalid, Conflict if the user has 100 keys
        (recently expired ones count) or cannot use a grant for another tenant's bucket, and Denied if your key has grants.

        `unlock` lets a key with grants lift legal holds and bypass governance retention where it may write. `policies`
        lists the names of existing policies, and `policy` is the text of a policy for this key alone. If you give any, the
        key may do only what at least one of these policies allows.
        """
        if expires is not None and expires.tzinfo is None:
            raise Invalid("expires needs a time zone, as in datetime.now(UTC) + timedelta(days=90)")
        body = given(
            user=user,
            label=label or None,
            expires=None if expires is None else format_time(expires),
            grants=None if grants is None else [grant.to_json() for grant in grants],
            unlock=unlock or None,
            policies=names(policies) or None,
            policy=policy,
        )
        return send("POST", "/v1/keys", "create an access key", body, KeyInfo.from_json)

    @Operation
    def create_bucket_key(self, bucket: str) -> Call[BucketKey]:
        """Create an access key that may read and write in this bucket alone. Only this result has its secret.

        The key is your own, unless you are an operator. Then it belongs to a user without a password, who is created for
        the bucket the first time. Raises NotFound if your tenant has no such bucket, and Denied if your key has grants.
        """
        path, what = wire.bucket_path(bucket) + "/keys", f"create an access key for bucket {bucket}"
        return send("POST", path, what, None, BucketKey.from_json)

    @Operation
    def give_access_key(
        self,
        access_key: str,
        secret_key: str,
        *,
        user: str,
        label: str | None = None,
        lifetime_s: float | None = None,
        grants: Iterable[Grant] | None = None,
        unlock: bool = False,
        replace: bool = False,
        plan: bool = False,
        policies: Iterable[str] | None = None,
        policy: str | None = None,
    ) -> Call[GivenKey]:
        """Give a user an access key that a program already uses. For operators. Repeating the call changes nothing.

        `lifetime_s` counts from the key's creation. `grants` lists everything that the key allows; if it is empty, the key
        has all of its user's rights. `policies` and `policy` are as for `create_access_key`. An empty `policies` removes
        the key's named policies, and an empty `policy` removes its own policy. Removing the last one raises Invalid.

        If the key exists already with other settings, give `replace` to change it. A setting whose argument is None then
        stays as it is. `plan` only reports what the result would be. Raises Conflict for the root key, another user's key,
        and a revoked one (KeyRevoked).
        """
        body = given(
            user=user, secret_key=secret_key, label=label, lifetime_s=lifetime_s, unlock=unlock or None
        )
        body |= {"replace": replace, "plan": plan} | given(policies=names(policies), policy=policy)
        if grants is not None:
            body["grants"] = [grant.to_json() for grant in grants] or None
        path, what = _path("keys", access_key), f"give access key {access_key}"
        repeat = Repeat.FREELY if plan else Repeat.ONCE if replace else Repeat.SAME_RESULT
        return send("PUT", path, what, body, GivenKey.from_json, repeat)

    @Operation
    def note_applied(
        self, file: str, entries: Mapping[str, str], *, done: bool = False, newest: bool = False
    ) -> Call[list[str]]:
        """Record a file of `atoll apply` in the cluster, and return those of its entries that are still to be applied. For
        operators.

        `file` and the values of `entries` are digests. `done` says that these entries were just applied. `newest` treats
        the file as newer than all others, even if it was seen before.
        """
        body = {"file": file, "entries": dict(entries), "done": done, "newest": newest}
        return send(
            "POST",
            "/v1/applied",
            "note what is applied",
            body,
            lambda answer: list(answer["due"]),
            Repeat.SAME_RESULT,
        )

    @Operation
    def made_with_access_key(self, access_key: str) -> Call[list[str]]:
        """Describe the links, shares and access keys that end if you revoke this access key. Raises NotFound."""
        return read(
            _path("keys", access_key), f"access key {access_key}", lambda key: list(key.get("made", ()))
        )

    @Operation
    def revoke_access_key(self, access_key: str) -> Call[None]:
        """Revoke one of your access keys; operators can revoke any. After 5 seconds no peer accepts it, or what it has made
        for its own user, except for the key that you use. Raises NotFound."""
        return revoke(_path("keys", access_key), f"revoke access key {access_key}")

    @Operation
    def targets(self) -> Steps[Sequence[TargetInfo]]:
        """List the webhooks that your buckets may notify, sorted by name. Operators get all webhooks, with their
        addresses."""
        found = yield from every("/v1/targets", "targets", "targets", TargetInfo.from_json)
        return sorted(found, key=lambda target: target.name)

    @Operation
    def create_target(
        self, name: str, url: str, *, local: bool = False, tenant: str | None = None
    ) -> Call[TargetInfo]:
        """Allow a webhook as a target of notifications. Only this result has its secret. For operators.

        `local` allows a loopback or link-local address. With `tenant`, only the buckets of that tenant may use the webhook.
        Raises Invalid, Conflict, NotFound for an unknown tenant, and UnknownOutcome after a lost answer.
        """
        body = {"name": name, "url": url, "local": local} | given(tenant=tenant)
        return send("POST", "/v1/targets", f"create target {name}", body, TargetInfo.from_json)

    @Operation
    def delete_target(self, name: str) -> Call[None]:
        """Remove a webhook, and the events that wait for it. For operators. Raises NotFound."""

        def lacks(found: Mapping[str, Any] | None) -> bool:
            return bool(
                found and not found.get("next") and all(one["name"] != name for one in found["targets"])
            )

        return remove(_path("targets", name), f"delete target {name}", Trace("/v1/targets", lacks))

    @Operation
    def test_target(self, name: str) -> Call[str]:
        """Send a test event to a webhook. Returns an empty string if the webhook accepted it, and otherwise the reason. For
        operators. Raises NotFound."""

        def parse(answer: Mapping[str, Any]) -> str:
            """Read why the webhook did not take the event; "" if it did."""
            return str(answer.get("problem") or "")

        path = f"{_path('targets', name)}/test"
        return send("POST", path, f"test target {name}", None, parse, silence_s=wire.STREAM_SILENCE_S)


def _path(kind: str, name: str) -> str:
    """The path of one record, such as a user. Raises Invalid for an empty or blank name."""
    if not wire.text("a name", name).strip():
        raise invalid_argument("a name has at least one character")
    return f"/v1/{kind}/{quote(name, safe='')}"


def _signed_in(status: int, headers: Headers, body: bytes) -> str | Challenge:
    """Read the answer to a name and a password: the token of a session, or a Challenge if a code is needed. Raises the
    answer's error otherwise, such as Denied."""
    if status == 200:
        return _token(status, headers, body)
    error = wire.error_of(status, headers, body, "sign in")
    if error.code != "SecondFactorRequired":
        raise error
    answer = parse_json(body, "sign in")["error"]
    return Challenge(str(answer["challenge"]), tuple(map(str, answer["factors"])))


def _token(status: int, headers: Headers, body: bytes) -> str:
    """The session's token in the answer to a successful sign-in."""
    return str(parse_json(body, "sign in")["token"])
