"""Rows of the audit log as sentences, for the page, the commands and the peers' journals."""

import re
from contextlib import suppress
from typing import Final
from urllib.parse import unquote

from atoll.base.display import size_text
from atoll.errors import AtollError
from peer.base.times import iso_time
from peer.identity.accounts.audit import OK
from peer.identity.accounts.records import CONFINED, DISABLED, AccessKey, Limits, User, value_of
from peer.identity.accounts.signin.flow import UNKNOWN
from peer.identity.accounts.tenants import Tenants

PHRASES: Final = {
    "session.begin": "sign in",
    "session.sso": "sign in through {}",
    "session.end": "end the session {}",
    "user.register": "make an account",
    "user.confirm": "confirm an e-mail address",
    "user.reset": "ask for a new password for {}",
    "user.mail": "mail a code for a new password to {}",
    "user.password": "set a password for {}",
    "user.email": "ask for another e-mail address",
    "user.create": "create the user {}",
    "user.change": "change the user {}",
    "user.delete": "delete the user {}",
    "user.link": "make a sign-in link or an invitation for {}",
    "tenant.create": "create the tenant {}",
    "tenant.change": "change the tenant {}",
    "tenant.delete": "delete the tenant {}",
    "policy.set": "save the policy {}",
    "policy.delete": "delete the policy {}",
    "group.set": "save the group {}",
    "group.delete": "delete the group {}",
    "provider.set": "save the provider {}",
    "provider.delete": "delete the provider {}",
    "root.replace": "set a new root key {}",
    "root.off": "switch off the root key",
    "root.recover": "use cluster.key to set a new root key {}",
    "key.create": "make the access key {}",
    "key.change": "change the access key {}",
    "key.revoke": "revoke the access key {}",
    "share.create": "share {}",
    "share.change": "change the share {}",
    "share.move": "change a share by moving or deleting {}",
    "share.revoke": "end the share {}",
    "bucket.create": "create the bucket {}",
    "bucket.delete": "delete the bucket {}",
    "bucket.change": "change the bucket {}",
    "bucket.encrypt": "encrypt the bucket {}",
    "encryption.set": "switch on encryption of new buckets",
    "encryption.rotate": "switch to the newest master key",
    "target.create": "add {} as a target for notifications",
    "target.delete": "delete {} as a target for notifications",
    "backup.set": "save the settings of the backup {}",
    "backup.check": "begin a check of the backup {}",
    "backup.restore": "begin a restore of {}",
    "backup.remove": "remove the backup {}",
    "factor.begin": "begin to set up codes by {}",
    "factor.confirm": "switch on codes by {}",
    "factor.remove": "switch off codes by {}",
    "cluster.drain": "begin to drain {}",
    "cluster.undrain": "stop draining {}",
    "cluster.remove": "begin to remove {}",
    "cluster.set": "change {}",
    "cluster.replicas": "change the number of copies {}",
    "cluster.code": "change the erasure code {}",
    "cluster.upgrade": "raise the format level",
    "cluster.abort": "abort the change of the ring",
    "cluster.rotate_key": "replace the cluster key",
    "cluster.pause": "pause {}",
    "cluster.resume": "resume {}",
    "cluster.start": "start {}",
    "cluster.throttle": "throttle {}",
    "trace.start": "begin to trace {}",
    "dev.break": "ask for a failure of {}",
    "dev.add": "add the peer {}",
    "dev.start": "bring back {}",
    "dev.reset": "bring back all peers",
}
"""A verb phrase for each kind of row, in the infinitive. `{}` stands for the target."""
_SPECIAL_CASES: Final = {
    ("session.end", ""): "sign out",
    ("session.end", "all"): "sign out everywhere",
    ("session.end", "all others"): "sign out everywhere else",
    ("dev.add", ""): "add a peer",
    ("user.password", ""): "set a new password",
    ("encryption.set", "no new buckets"): "switch off encryption of new buckets",
}
_PAST: Final = {"set": "set", "make": "made", "begin": "began", "stop": "stopped", "bring": "brought"}
_FACTORS: Final = {"totp": "authenticator app", "email": "mail", "hook": "message"}
_SIGN_INS: Final = {
    "InvalidCredentials": "gave a wrong password",
    "SecondFactorRequired": "gave the password, and was asked for a code",
}


def sentence(kind: str, who: str, about: str, detail: str = "", result: str = OK) -> str:
    """Who did what, as in "ann created the user ben"."""
    if kind == "user.reset":  # anybody can ask, for any name
        who, about = "Somebody", "an unknown name" if who == UNKNOWN else who
    if result == OK:
        verb, _, rest = _phrase(kind, about, detail).partition(" ")
        return f"{_name(kind, who)} {_PAST.get(verb) or verb.removesuffix('e') + 'ed'} {rest}"
    if kind == "session.begin" and result in _SIGN_INS:
        return f"{_name(kind, who)} {_SIGN_INS[result]}"
    why = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", result).lower() if result.isalnum() else result
    return f"{attempt(kind, who, about, detail)}, but it failed: {why}"


def attempt(kind: str, who: str, about: str, detail: str) -> str:
    """Who tried what, as in "ann tried to create the user ben"."""
    return f"{_name(kind, who)} tried to {_phrase(kind, about, detail).removeprefix('begin to ')}"


def _name(kind: str, who: str) -> str:
    return "Somebody unknown" if who == UNKNOWN else "Somebody" if kind == "root.recover" else who


def _phrase(kind: str, about: str, detail: str) -> str:
    words = _SPECIAL_CASES.get((kind, about)) or PHRASES.get(kind) or "request {kind} {}"
    if kind.startswith(
        "cluster."
    ):  # `about` is the request's path, and rows of earlier versions have no detail
        match = re.match(r"/v1/cluster/(?:nodes|workers)/([^/]+)", about)
        about, detail = detail or (unquote(match[1]) if match else ""), ""
    elif kind.startswith("factor."):
        about = _FACTORS.get(about, about)
    elif kind in ("share.create", "share.move"):
        about = _files(about)
    elif kind.startswith("share.") and detail:  # a share with people; a link is named by its id
        about = f"of {_files(about)}"
    elif kind == "bucket.encrypt":
        detail = ""  # it only names the setting
    if detail and kind.endswith((".change", ".break", ".set")):
        detail = f"({detail})"
    return f"{words.format(about, kind=kind).strip()} {detail}".strip()


def _files(about: str) -> str:
    return about if "/" in about else f"files in the bucket {about}"  # AUDIT-3


async def user_changes(tenants: Tenants, was: User, now: User) -> list[str]:
    """How two records of a user differ. Addresses and numbers are left out: the log outlasts the account."""
    changes = []
    if now.tenant != was.tenant:
        old, new = await _tenant(tenants, was.tenant), await _tenant(tenants, now.tenant)
        changes.append(f"moved from tenant {old} to {new}")
    if now.role != was.role:
        changes.append(f"role from {was.role} to {now.role}")
    if now.state != was.state:
        changes.append(state_words(now.state))
    if now.limits != was.limits:
        changes.append(quota_words(now.limits))
    for name, before, after in ("policies", was.policies, now.policies), ("groups", was.groups, now.groups):
        if after != before:
            changes.append(f"{name}: {', '.join(after) or 'none'}")
    if now.is_limited != was.is_limited:
        changes.append(
            "limited to what policies allow" if now.is_limited else "no longer limited by policies"
        )
    elif (confined := bool(value_of(now, CONFINED))) != bool(value_of(was, CONFINED)):
        changes.append("confined" if confined else "no longer confined")
    if now.email != was.email:
        changes.append("e-mail address " + ("changed" if now.email else "removed"))
    if now.phone != was.phone:
        changes.append("phone number " + ("changed" if now.phone else "removed"))
    if was.factors and not now.factors:
        changes.append("second factors removed")
    return changes


def key_words(key: AccessKey) -> str:
    """What an access key may do, and until when. Its label and its folders are left out (AUDIT-3)."""
    rights = ["all rights of the user"] if key.grants is None else []
    for grant in key.grants or ():
        verbs = " and ".join(verb for verb, may in (("read", grant.read), ("write", grant.write)) if may)
        rights.append(
            f"{verbs or 'nothing'} in {'a part of ' if grant.prefix else ''}{grant.bucket or 'all buckets'}"
        )
    parts = [", ".join(dict.fromkeys(rights)) or "no rights"]
    if key.narrowing.policies:
        parts.append(f"limited by {', '.join(key.narrowing.policies)}")
    if key.narrowing.policy:
        parts.append("limited by a policy of its own")
    if key.until_us:
        parts.append(f"until {iso_time(key.until_us)[:19]}Z")
    return "; ".join(parts)


def state_words(state: str) -> str:
    return "disabled" if state == DISABLED else "enabled"


def quota_words(limits: Limits) -> str:
    parts = [size_text(limits.bytes)] if limits.bytes else []
    parts += [f"{limits.objects:,} objects"] if limits.objects else []
    return f"quota {' and '.join(parts)}" if parts else "no quota"


async def _tenant(tenants: Tenants, id: bytes) -> str:
    with suppress(AtollError):  # a missing name must not fail the change
        if tenant := await tenants.fresh.get(id):
            return tenant.name
    return id.hex()
