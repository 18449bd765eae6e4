"""Sets up random rights, takes them away in random order, and checks with real requests that nobody gains any.

There is no model of the rules here. What a sender may do after a removal must be part of what it could do before. The
exception is a removal that lifts a Deny or a block, and it says what may be gained. All requests go to one peer, which
sees its own changes at once (FRESH-4).
"""

import http.client
import json
import random
import secrets
import shlex
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from tests.support.cli.runner import Atoll
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.s3.world import boto

USERS = ("ann", "ben", "cid")
OUTSIDER, STRANGER = "eve", "a stranger"
"""A user of another tenant, and a sender without credentials."""
DENIED = "secret/"
"""The only folder that a Deny covers."""
DENYING = "hiding"
"""The only policy of the tenant that has a Deny."""
POLICIES = ("readonly", "writeonly", "home", "docs", DENYING)
WEIGHTS = {"a user's policy": 8, "membership": 8, "a key's policy": 4, "user": 1, "key": 1}
"""How often a kind of removal is drawn; 2 for the others. Limits should go while their users and keys still work."""
EXPECTED_REFUSALS = ("is in use by", "last policy", "denies s3:GetObject for 'secret/")


class Permission(NamedTuple):
    sender: str
    action: str
    name: str = ""


Excuse = Callable[[Permission], bool]


def nothing(gained: Permission) -> bool:
    return False


def reading_what_was_denied(gained: Permission) -> bool:
    return gained.action == "read" and gained.name.startswith(DENIED)


def what_was_blocked(gained: Permission) -> bool:
    return gained.action == "read" and gained.sender.startswith((OUTSIDER, STRANGER))


class Refused(Exception):
    """A removal was refused, as that of a policy in use is."""


@dataclass
class Removal:
    kind: str
    what: str
    ways: dict[str, Callable[[], object]]
    """By interface."""
    may_gain: Excuse = nothing
    ends: Sequence[str] = ()
    """The senders that may do nothing afterwards."""


class Link(NamedTuple):
    id: str
    name: str
    maker: str


class Story:
    def __init__(self, cluster: ClusterWorld, atoll: Atoll, seed: int) -> None:
        self.cluster, self.atoll, self.random = cluster, atoll, random.Random(seed)
        self.mark = secrets.token_hex(4)
        self.tenant = self.bucket = self.marked("team")
        self.at_bucket = f"/v1/buckets/{self.bucket}"
        self.folders = ["docs/", "pub/", DENIED, f"{self.marked('ann')}/"]
        self.keys: dict[str, dict[str, Any]] = {}
        """By sender. A sender's name begins with that of its user."""
        self.links: dict[str, Link] = {}
        self.probes: dict[Permission, Callable[[], int]] = {}
        self.told = [f"seed {seed}"]
        self.made = Counter[tuple[str, str]]()
        """The removals that succeeded, by kind and interface."""
        self.s3_port = http.client.HTTPConnection(urlsplit(cluster.place(0).s3_url).netloc, timeout=30)

    def marked(self, name: str) -> str:
        return f"{name}-{self.mark}"

    def run(self, steps: int) -> None:
        with closing(self.s3_port):
            self._set_up()
            before = self._permissions()
            assert before, "the probes find nothing"
            for _ in range(steps):
                before = self._step(before)

    def _step(self, before: set[Permission]) -> set[Permission]:
        removals = [*self._of_accounts(), *self._of_keys(), *self._of_bucket(), *self._of_files()]
        kinds = sorted({removal.kind for removal in removals})
        [kind] = self.random.choices(kinds, [WEIGHTS.get(kind, 2) for kind in kinds])
        removal = self.random.choice([removal for removal in removals if removal.kind == kind])
        way = self.random.choice(sorted(removal.ways))
        self.told.append(f"{way}: remove {kind} {removal.what}")
        try:
            removal.ways[way]()
            self.made[kind, way] += 1
        except Refused as refusal:
            assert any(text in str(refusal) for text in EXPECTED_REFUSALS), self._report(str(refusal))
            self.told[-1] += " (refused)"
            removal = Removal(kind, removal.what, {})
        after = self._permissions()
        gained = sorted(permission for permission in after - before if not removal.may_gain(permission))
        assert not gained, self._report(f"gained: {gained}")
        left = sorted(permission for permission in after if permission.sender in removal.ends)
        assert not left, self._report(f"left: {left}")
        return after

    def _report(self, fault: str) -> str:
        return "\n".join([fault, *self.told])

    # --- the interfaces

    def _call(self, method: str, path: str, body: Any = None, by: str = "") -> Answer:
        """Send a request to the API, as the sender `by`, or with the root key."""
        key = self.keys.get(by)
        headers = {"Authorization": f"Bearer {key['access_key']}:{key['secret_key']}"} if key else {}
        return self.cluster.call(method, path, json.dumps(body).encode() if body else None, headers)

    def _api(self, method: str, path: str, body: Any = None, by: str = "") -> Any:
        answer = self._call(method, path, body, by)
        if answer.status >= 300:
            raise Refused(answer.message)
        return answer.json if answer.body else None

    def _command(self, line: str) -> None:
        ran = self.atoll(*shlex.split(line), "--endpoint", self.cluster.api_url(0))
        if ran.code:
            raise Refused(ran.err)

    def _keepers_command(self, line: str) -> None:
        self._command(f"{line} --credentials-file keeper.json")

    def _apply(self, text: str) -> None:
        Path("store.toml").write_text(text)
        self._command("apply store.toml")

    # --- setting up

    def _some(self, names: tuple[str, ...], *counts: int) -> list[str]:
        return self.random.sample(names, self.random.choice(counts))

    def _statement(self, effect: str, action: str, keys: str, **more: Any) -> dict[str, Any]:
        return {"Effect": effect, "Action": action, "Resource": f"arn:aws:s3:::{self.bucket}/{keys}", **more}

    def _set_up(self) -> None:
        self._api("POST", "/v1/tenants", {"name": self.tenant})
        for name, statements in {
            "home": [self._statement("Allow", "s3:*", "${aws:username}/*")],
            "docs": [self._statement("Allow", "s3:GetObject", "docs/*")],
            DENYING: [self._statement("Allow", "s3:GetObject", "*"), self._statement("Deny", "s3:GetObject", f"{DENIED}*")],
        }.items():  # fmt: skip
            self._api("PUT", f"/v1/policies/{name}?tenant={self.tenant}", _policy(statements))
        for group in ("staff", "kids"):
            self._api(
                "PUT", f"/v1/groups/{group}?tenant={self.tenant}", {"policies": self._some(POLICIES, 1, 2)}
            )
        self._set_up_keeper()
        self._set_up_users()
        self._set_up_bucket()
        self._set_up_links()

    def _set_up_keeper(self) -> None:
        """The keeper looks after the bucket, and loses nothing."""
        self._api("POST", "/v1/users", {"name": self.marked("keeper"), "tenant": self.tenant})
        key = self.keys["keeper"] = self._api("POST", "/v1/keys", {"user": self.marked("keeper")})
        Path("keeper.json").write_text(json.dumps(key))
        self.s3 = boto(self.cluster, key=(key["access_key"], key["secret_key"]))
        self._api("PUT", self.at_bucket, {"shards": 1}, "keeper")
        self._api("PUT", f"{self.at_bucket}/versioning", {"versioning": "enabled"}, "keeper")
        for folder in self.folders:
            self._store(f"{folder}file")

    def _store(self, name: str) -> None:
        self._api("PUT", f"{self.at_bucket}/objects/{name}", "content", "keeper")

    def _set_up_users(self) -> None:
        for name in USERS:
            user = {"name": self.marked(name), "tenant": self.tenant}
            user["role"] = self.random.choice(["user", "user", "viewer", "operator"])
            limits = {
                "policies": self._some(POLICIES, 0, 1, 1, 2),
                "groups": self._some(("staff", "kids"), 0, 0, 1, 2),
            }
            self._api("POST", "/v1/users", user | limits)
            self._add_key(name, self._api("POST", "/v1/keys", {"user": user["name"]}))
        self._api("POST", "/v1/users", {"name": self.marked(OUTSIDER)})
        self._add_key(OUTSIDER, self._api("POST", "/v1/keys", {"user": self.marked(OUTSIDER)}))
        self._add_probes(STRANGER)
        owner = self.random.choice(USERS)
        given = {"user": self.marked(owner), "secret_key": "a long secret"}
        limited = given | {"policies": self._some(POLICIES, 1, 2)}
        self._add_key(f"{owner} given", self._api("PUT", f"/v1/keys/{self.marked('given')}", limited) | given)
        Path("secret").write_text(given["secret_key"])
        maker = self.random.choice([owner, f"{owner} given"])
        self._add_key(f"{maker} made", self._api("POST", "/v1/keys", {"label": "made"}, maker))

    def _set_up_bucket(self) -> None:
        outsider = {"AWS": f"arn:aws:iam::{self.marked(OUTSIDER)}:user/{self.marked(OUTSIDER)}"}
        statements = [
            self._statement("Allow", "s3:GetObject", self.random.choice(["pub/*", "*"]), Principal="*"),
            self._statement("Allow", "s3:GetObject", "docs/*", Principal=outsider),
            self._statement("Deny", "s3:GetObject", f"{DENIED}*", Principal="*"),
        ]
        self._api(
            "PUT",
            f"{self.at_bucket}/policy",
            _policy(self.random.sample(statements, self.random.choice([2, 3]))),
            "keeper",
        )
        self.s3.put_object_acl(Bucket=self.bucket, Key="pub/file", ACL="public-read")
        if self.random.random() < 0.3:
            self._keepers_command(f"bucket website {self.bucket} --publish")
        if self.random.random() < 0.5:
            switches = self._some(("ignore_public_acls", "restrict_public_buckets"), 1, 2)
            self._api("PUT", f"{self.at_bucket}/public-access-block", dict.fromkeys(switches, True), "keeper")

    def _set_up_links(self) -> None:
        """Senders share whatever they may."""
        for number, maker in enumerate(["keeper", "keeper", *sorted(self.keys)]):
            folder = self.random.choice(self.folders)
            field, target = self.random.choice([("prefix", folder), ("key", f"{folder}file")])
            shared = {"bucket": self.bucket, field: target}
            if number % 3 == 0:
                shared |= {"user": self.marked(OUTSIDER)}
            if (answer := self._call("POST", "/v1/shares", shared, maker)).status != 201:
                assert answer.status in (403, 404), answer
                continue
            name = f"link {number} of {maker}"
            self.links[name] = Link(answer.json["id"], target, maker)
            if url := answer.json["url"]:
                path = urlsplit(url).path + ("/file" if target == folder else "")
                self.probes[Permission(name, "read", f"{folder}file")] = partial(self._guest_status, path)

    # --- probing

    def _add_key(self, sender: str, key: dict[str, Any]) -> None:
        self.keys[sender] = key
        self._add_probes(sender)
        for action, path in {"operate": "/v1/tenants?limit=1", "watch": "/v1/ring"}.items():
            self.probes[Permission(sender, action)] = partial(self._api_status, sender, "GET", path)

    def _add_probes(self, sender: str) -> None:
        """Each probe goes through the API or S3, and always through the same."""
        key = self.keys.get(sender)
        signer = key and boto(
            self.cluster, key=(key["access_key"], key["secret_key"]), signature_version="s3v4"
        )
        probes = [("read", "GET", "get_object", f"{folder}file") for folder in self.folders]
        for folder in (self.folders[0], self.folders[-1]):
            probes += [
                ("write", "PUT", "put_object", f"{folder}new"),
                ("delete", "DELETE", "delete_object", f"{folder}new"),
            ]
        for action, method, operation, name in [*probes, ("list", "GET", "list_objects_v2", "")]:
            if signer is None:
                probe = partial(self._s3_status, method, f"/{self.bucket}/{name}")
            elif self.random.random() < 0.5:
                url = signer.generate_presigned_url(
                    operation, {"Bucket": self.bucket} | ({"Key": name} if name else {})
                )
                probe = partial(
                    self._s3_status, method, urlsplit(url)._replace(scheme="", netloc="").geturl()
                )
            else:
                probe = partial(
                    self._api_status, sender, method, f"{self.at_bucket}/objects/{name}".rstrip("/")
                )
            self.probes[Permission(sender, action, name)] = probe

    def _api_status(self, sender: str, method: str, path: str) -> int:
        return self._call(method, path, "content" if method == "PUT" else None, sender).status

    def _guest_status(self, path: str) -> int:
        return self.cluster.call("GET", path, authorised=False).status

    def _s3_status(self, method: str, path: str) -> int:
        self.s3_port.request(method, path)
        with self.s3_port.getresponse() as response:
            response.read()
            return response.status

    def _permissions(self) -> set[Permission]:
        statuses = {permission: probe() for permission, probe in self.probes.items()}
        self.s3_port.close()  # or the peer may close it while it is idle
        odd = {
            permission: status
            for permission, status in statuses.items()
            if status not in (200, 204, 401, 403, 404, 410)
        }
        assert not odd, self._report(f"neither allowed nor refused: {odd}")
        return {permission for permission, status in statuses.items() if status < 300}

    # --- what can be taken away

    def _made_by(self, sender: str) -> list[str]:
        """A sender, the keys that it has made, and the links of all these."""
        keys = [name for name in self.keys if name in (sender, f"{sender} made")]
        return keys + [name for name, link in self.links.items() if link.maker in keys]

    def _of_accounts(self) -> Iterator[Removal]:
        tenant = f"?tenant={self.tenant}"
        groups = {
            group["name"]: group["policies"] for group in self._api("GET", f"/v1/groups{tenant}")["groups"]
        }
        for name in USERS:
            if (answer := self._call("GET", f"/v1/users/{self.marked(name)}")).status == 200:
                yield from self._of_user(name, answer.json, groups)
        for group, policies in groups.items():
            for policy in policies:
                rest = [name for name in policies if name != policy]
                line = f"group set {group} --tenant {self.tenant} --policy '{','.join(rest)}'"
                yield Removal("a group's policy", f"{policy} of {group}", {
                    "api": partial(self._api, "PUT", f"/v1/groups/{group}{tenant}", {"policies": rest}),
                    "command": partial(self._command, line),
                    "apply": partial(self._apply, f'groups.{group} = {{ tenant = "{self.tenant}", policies = {rest} }}'),
                }, _if_denying([policy]))  # fmt: skip
        policies = [
            one["name"]
            for one in self._api("GET", f"/v1/policies{tenant}")["policies"]
            if not one["built_in"]
        ]
        for kind, plural, names in (("group", "groups", groups), ("policy", "policies", policies)):
            for name in names:
                yield Removal(kind, name, {
                    "api": partial(self._api, "DELETE", f"/v1/{plural}/{name}{tenant}"),
                    "command": partial(self._command, f"{kind} delete {name} --tenant {self.tenant} --yes"),
                })  # fmt: skip

    def _of_user(self, name: str, user: dict[str, Any], groups: dict[str, list[str]]) -> Iterator[Removal]:
        marked = self.marked(name)
        path = f"/v1/users/{marked}"

        def changing(name: str, value: object, options: str) -> dict[str, Callable[[], object]]:
            return {
                "api": partial(self._api, "PATCH", path, {name: value}),
                "command": partial(self._command, f"user set {marked} {options}"),
                "apply": partial(self._apply, f"users.{marked}.{name} = {value!r}"),
            }

        for kind, plural, option in (
            ("a user's policy", "policies", "--policy"),
            ("membership", "groups", "--group"),
        ):
            for lost in user.get(plural, ()):
                rest = [other for other in user[plural] if other != lost]
                ways = changing(plural, rest, f"{option} '{','.join(rest)}'")
                yield Removal(kind, f"{lost} of {name}", ways, _if_denying(groups.get(lost, [lost])))
        if user["role"] != "user":
            yield Removal("role", f"{user['role']} of {name}", changing("role", "user", "--role user"))
        ends = [ended for sender in self.keys if sender.startswith(name) for ended in self._made_by(sender)]
        yield Removal("user", name, {
            "api": partial(self._then_namesake, marked, partial(self._api, "DELETE", path)),
            "command": partial(self._then_namesake, marked, partial(self._command, f"user delete {marked} --yes")),
        }, ends=ends)  # fmt: skip

    def _then_namesake(self, name: str, delete: Callable[[], object]) -> None:
        """If another user gets the name without a confirmation, that one's permissions are gains."""
        delete()
        with suppress(Refused):
            self._api("POST", "/v1/users", {"name": name, "tenant": self.tenant, "policies": ["home"]})
            self._add_key(f"the next {name}", self._api("POST", "/v1/keys", {"user": name}))

    def _of_keys(self) -> Iterator[Removal]:
        for sender, key in self.keys.items():
            id, path = key["access_key"], f"/v1/keys/{key['access_key']}"
            if sender == "keeper" or (answer := self._call("GET", path)).status != 200:
                continue
            yield Removal("key", sender, {
                "api": partial(self._api, "DELETE", path),
                "command": partial(self._command, f"key revoke {id} --yes"),
            }, ends=self._made_by(sender))  # fmt: skip
            for policy in answer.json.get("policies", ()):
                rest = [name for name in answer.json["policies"] if name != policy]
                given = {
                    "user": key["user"],
                    "secret_key": key["secret_key"],
                    "policies": rest,
                    "replace": True,
                }
                entry = f'keys.{id} = {{ user = "{key["user"]}", secret-file = "secret", policies = {rest} }}'
                yield Removal("a key's policy", f"{policy} of {sender}", {
                    "api": partial(self._api, "PUT", path, given), "apply": partial(self._apply, entry),
                }, _if_denying([policy]))  # fmt: skip
        listed = {
            share["id"]
            for share in self._api("GET", f"/v1/shares?bucket={self.bucket}&people=true", by="keeper")[
                "shares"
            ]
        }
        for name, link in self.links.items():
            if link.maker == "keeper" and link.id in listed:
                yield Removal("link", name, {
                    "api": partial(self._api, "DELETE", f"/v1/shares/{link.id}", by="keeper"),
                    "command": partial(self._keepers_command, f"share revoke {link.id}"),
                }, ends=[name])  # fmt: skip

    def _setting(self, name: str) -> Any:
        answer = self._call("GET", f"{self.at_bucket}/{name}", by="keeper")
        return answer.json if answer.status == 200 else None

    def _removing(
        self, setting: str, operation: Callable[..., object], command: str
    ) -> dict[str, Callable[[], object]]:
        return {
            "api": partial(self._api, "DELETE", f"{self.at_bucket}/{setting}", by="keeper"),
            "s3": partial(operation, Bucket=self.bucket),
            "command": partial(self._keepers_command, f"bucket {command} --remove"),
            "apply": partial(
                self._apply, f'buckets.{self.bucket} = {{ tenant = "{self.tenant}", {setting} = false }}'
            ),
        }

    def _of_bucket(self) -> Iterator[Removal]:
        s3, bucket = self.s3, self.bucket
        if block := self._setting("public-access-block"):
            ways = self._removing(
                "public-access-block", s3.delete_public_access_block, f"setting {bucket} public-access-block"
            )
            yield Removal("setting", "the public access block", ways, what_was_blocked)
        if self._setting("website"):
            yield Removal(
                "setting",
                "the website",
                self._removing("website", s3.delete_bucket_website, f"website {bucket}"),
            )
        if policy := self._setting("policy"):
            statements = json.loads(policy["policy"])["Statement"]
            lifted_by = partial(_lifted_by, restricted=bool(block and block["restrict_public_buckets"]))
            ways = self._removing("policy", s3.delete_bucket_policy, f"policy {bucket}")
            yield Removal("setting", "the policy", ways, lifted_by(statements))
            for statement in statements if len(statements) > 1 else ():
                rest = _policy([other for other in statements if other != statement])
                yield Removal("statement", json.dumps(statement), {
                    "api": partial(self._api, "PUT", f"{self.at_bucket}/policy", rest, "keeper"),
                    "s3": partial(s3.put_bucket_policy, Bucket=bucket, Policy=rest["policy"]),
                }, lifted_by([statement]))  # fmt: skip

    def _of_files(self) -> Iterator[Removal]:
        """Another file takes the name at once. It is for those who may read that name, but not for the old one's links."""
        for name in (f"{folder}file" for folder in self.folders):
            ways = {
                "api": partial(self._api, "DELETE", f"{self.at_bucket}/objects/{name}", by="keeper"),
                "s3": partial(self.s3.delete_object, Bucket=self.bucket, Key=name),
                "command": partial(self._keepers_command, f"rm {self.bucket}/{name} --yes"),
            }
            replacing = {way: partial(self._then_store, name, delete) for way, delete in ways.items()}
            yield Removal(
                "file",
                name,
                replacing,
                ends=[sender for sender, link in self.links.items() if link.name == name],
            )

    def _then_store(self, name: str, delete: Callable[[], object]) -> None:
        delete()
        self._store(name)


def _policy(statements: list[dict[str, Any]]) -> dict[str, str]:
    return {"policy": json.dumps({"Version": "2012-10-17", "Statement": statements})}


def _lifted_by(removed: list[dict[str, Any]], *, restricted: bool) -> Excuse:
    """As in S3, RestrictPublicBuckets blocks only while the policy is public, so it goes with the public statement."""
    denies = any(statement["Effect"] == "Deny" for statement in removed)
    blocks = restricted and any(one["Effect"] == "Allow" and one["Principal"] == "*" for one in removed)
    return lambda gained: (
        (denies and reading_what_was_denied(gained)) or (blocks and what_was_blocked(gained))
    )


def _if_denying(policies: list[str]) -> Excuse:
    return reading_what_was_denied if DENYING in policies else nothing
