"""One sequence of the model test: a cluster, its reference, and what the steps share."""

from collections.abc import Callable
from copy import deepcopy
from typing import NamedTuple

from tests.support.cli.runner import Ran
from tests.support.cluster.world import Answer
from tests.support.model.cluster import GatewayCluster
from tests.support.model.reference import (
    MARKER,
    OPERATORS,
    Bucket,
    Content,
    Reference,
    Sender,
    User,
    Version,
    covers,
    new_id,
)

GUEST = Sender(None)
UNDELETING = """{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
    {"Effect": "Deny", "Action": ["s3:DeleteObject", "s3:DeleteObjectVersion"], "Resource": "*"}]}"""


class NotNow(Exception):
    """A step lacks what it would act on, and has done nothing."""


def need(thing):
    if not thing:
        raise NotNow
    return thing


class Moment(NamedTuple):
    time: str
    state: Reference
    later_states: int = 0
    """Where those after it begin in `Run.states`."""


def succeeded(answer: Answer | Ran) -> bool:
    return answer.code == 0 if isinstance(answer, Ran) else answer.status < 300


def judge(answer: Answer | Ran, expected: bool | None = True) -> bool:
    """Return whether it succeeded. `expected` is None where the manual allows both."""
    is_done = succeeded(answer)
    assert expected is None or is_done == bool(expected), (
        f"success: wrongly {'accepted' if is_done else 'refused'}: {str(answer)[:1500]}"
    )
    return is_done


class Run:
    def __init__(self, cluster: GatewayCluster, ref: Reference) -> None:
        self.cluster, self.ref = cluster, ref
        self.api, self.s3, self.cli = cluster.api, cluster.s3, cluster.cli
        self.contents: dict[int, Content] = {}
        self.keys_used: set[str] = set()
        self.dav_removed: dict[tuple[object, ...], Content] = {}
        self.saved_over: dict[Content, set[Content]] = {}
        """The earlier contents whose labels a save by WebDAV may have kept (DAVTREE-5)."""
        self.dav_places: dict[tuple[object, ...], int] = {}
        """By device, bucket, key and day: the place of the version that was removed."""
        self.dav_saves: dict[tuple[object, ...], tuple[list, bool]] = {}
        """By device, bucket and key: the shares that its deletion has ended, and whether the file had tags."""
        self.dav_removals: set[tuple[str, str]] = set()
        """(bucket, name) of all that a WebDAV request may have removed."""
        self.ever_encrypted: set[int] = set()
        self.history: list[Moment] = []
        """The states to which a rewind can go."""
        self.backed_up: list[Moment] = []
        """The times that the backup has called complete."""
        self.last_pause = -1
        """Where in `states` a step last disabled a tenant for a moment."""
        self.states: list[Reference] = []
        """After each step, also those that were rolled back."""
        self.safe: set[Content] = set()
        """What the backup once had, and the cluster has held ever since."""
        self.safe_current: set[Content] = set()
        """The same of current objects, which must not come back only as old versions."""
        self.unfinished: list[Callable[[], None]] = []
        """Each repeats a command that was cut."""
        self.is_backup_disturbed = False
        """Something has happened for which a restore may exit with a warning."""
        self.is_behind_backup = False
        self.snapshot: Reference | None = None

    @property
    def root(self) -> Sender:
        return self.ref.senders["root"]

    def operate(self, method: str, path: str, body=None, **query):
        """A request of the root key that must succeed."""
        judge(answer := self.api(self.root, method, path, body, **query))
        return answer.json if answer.body else None

    def as_clerk(self, bucket: Bucket, method: str, below: str, body=None, **query):
        answer = self.api(
            self.ref.clerks[bucket.tenant], method, f"/v1/buckets/{bucket.name}{below}", body, **query
        )
        judge(answer)
        return answer.json if answer.body else None

    def new_content(self, kind: str) -> Content:
        size = 100 + len(self.contents) + (0 if kind == "inline" else self.cluster.chunk_bytes)
        content = Content(size, kind == "client_key")
        self.contents[content.size] = content
        return content

    def moment(self) -> Moment:
        return Moment(self.cluster.now().isoformat(), deepcopy(self.ref))

    def go_back_to(self, state: Reference) -> None:
        self.ref, self.history = deepcopy(state), []
        self.safe, self.safe_current, self.unfinished = set(), set(), []
        self.ref.day = self.cluster.day
        self.root.credentials = self.ref.clerks[OPERATORS].credentials = self.cluster.credentials

    def may_store(self, allowed: bool | None, bucket: Bucket) -> bool | None:
        """Quotas are exact only while all peers answer."""
        if allowed and self.ref.has_quota(bucket) and not self.cluster.is_whole:
            return None
        return allowed and self.ref.has_room(bucket)

    # --- accounts

    def new_key(self, user: str, **limits) -> tuple[str, str]:
        key = self.operate("POST", "/v1/keys", {"user": user, **limits})
        return key["access_key"], key["secret_key"]

    def create_tenant(self, name: str) -> None:
        self.operate("POST", "/v1/tenants", {"name": name})
        self.operate("PUT", "/v1/policies/undeleting", {"policy": UNDELETING}, tenant=name)
        self.operate("POST", "/v1/users", {"name": f"clerk-{name}", "tenant": name, "reuse_name": True})
        tenant = self.ref.tenants[name] = new_id()
        self.ref.clerks[tenant] = Sender(User("clerk", tenant), self.new_key(f"clerk-{name}"))

    def create_user(self, name: str, tenant: str) -> None:
        self.operate("POST", "/v1/users", {"name": name, "tenant": tenant, "reuse_name": True})
        self.ref.senders[name] = Sender(User(name, self.ref.tenants[tenant]), self.new_key(name))

    # --- what the cluster says that it holds

    def listed(self, bucket: Bucket, clerk: Sender | None = None) -> dict[str, list[Version]]:
        """Without tags, ACLs and locks."""
        keys: dict[str, list[Version]] = {}
        clerk = clerk or self.ref.clerks[bucket.tenant]
        judge(answer := self.api(clerk, "GET", f"/v1/buckets/{bucket.name}/versions"))
        for row in reversed(answer.json["versions"]):
            content = None if row["marker"] else self.contents.get(row["size"], Content(row["size"]))
            day = self.cluster.day_of(row["modified"])
            keys.setdefault(row["key"], []).append(
                Version(content, day, row["version"], renamed=bool(row["moved_to"]))
            )
        return keys

    def labels(self, bucket: Bucket, key: str, version: Version) -> dict:
        """The fields of a version that `listed` lacks."""
        details = self.as_clerk(bucket, "GET", f"/details/{key}", version=version.id)
        acl = self.s3(
            self.ref.clerks[bucket.tenant], "GET", f"/{bucket.name}/{key}", acl="", versionId=version.id
        )
        return {
            "tagged": bool(details["tags"]),
            "public": b"AllUsers" in acl.body,
            "held": bool(details["legal_hold"]),
            "retained_until": self.cluster.day_of(details["retention"]["until"])
            if details["retention"]
            else 0,
        }

    def adopt(self, bucket: Bucket, name: str = "") -> list[tuple[str, Version]]:
        """Take over what a restore or rewind has made of a name, and return the new versions for the step to judge."""
        listed, added = self.listed(bucket), []
        for key in [key for key in {*listed, *bucket.keys} if covers(name, key)]:
            known = {(one.id, one.content): one for one in bucket.keys.get(key, [])}
            bucket.keys[key] = listed.get(key, [])
            for version in bucket.keys[key]:
                if version.content:
                    vars(version).update(self.labels(bucket, key, version))
                if before := known.pop((version.id, version.content), None):
                    version.restored, version.returned = before.restored, before.returned
                    is_as_locked = (
                        version.held >= before.held and version.retained_until >= before.retained_until
                    )
                    assert is_as_locked, f"keeping: the lock of {key} became weaker"
                else:
                    added.append((key, version))
            self._pass_on_files(bucket, key)
            if bucket.versioning == "suspended" and any(one.id == "null" for one in bucket.keys[key]):
                known.pop(("null", None), None)  # a write replaces the null delete marker
            is_replaced = bucket.versioning == "off" and bucket.keys[key]
            assert not known or is_replaced, f"keeping: {bucket.name}/{key} lost {list(known)}"
        return added

    def _pass_on_files(self, bucket: Bucket, key: str) -> None:
        """No listing shows `file`, `implied` and `arrived`. Versions keep them, and an overwrite inherits `file`."""
        earlier = [one for state in self.states[-1:] for one in state.buckets.values() if one.id == bucket.id]
        before = earlier[0].keys.get(key, []) if earlier else []
        known = {(one.id, one.content): one for one in before}
        file = before[-1].file if before else 0
        for version in bucket.keys[key]:
            if same := known.get((version.id, version.content)):
                version.file, version.implied, version.arrived = same.file, same.implied, same.arrived
                version.place, version.continues = same.place, same.continues
            else:
                version.file = file = file if version.content else 0
                version.implied = None if version.content == MARKER else False

    def check_audience_is_named(self, ran: Ran, who: Sender, bucket: Bucket, keys) -> None:
        """Openness: a command that stores files says who else will see them."""
        if not self.ref.owns(who, bucket):
            return
        for key in keys:
            audience = {one.called for one in self.ref.shares if self.ref.opens(one, "read", bucket, key)}
            audience |= {"public"} if self.ref.allows(GUEST, "read", bucket, key, s3=True) else set()
            for name in audience:
                assert name in ran.out + ran.err, (
                    f"openness: no word that {name} sees {bucket.name}/{key}: {ran}"
                )
