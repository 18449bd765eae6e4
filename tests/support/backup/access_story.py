"""Changes of access on a real cluster, and what everybody can do there (CATALOG-4).

A `Home` is a tenant with a user and a bucket. It remembers every secret that was ever valid, as a thief would. A *step* is
a generator: up to its `yield` it gives some access, and afterwards it changes that.
"""

import base64
import hashlib
import json
import random
import time
from datetime import UTC, datetime, timedelta
from urllib.parse import urlencode

import pyotp

from atoll.client.methods.people import Grant
from tests.support.accounts.provider import Browser
from tests.support.backup.drills import PASSWORD
from tests.support.s3.comparison import Account

FILES = ("open/a", "shut/a")
ORIGIN = "https://app.example"
SSE_C = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": base64.b64encode(bytes(32)).decode(),
    "x-amz-server-side-encryption-customer-key-md5": base64.b64encode(
        hashlib.md5(bytes(32)).digest()
    ).decode(),
}


class RefusedError(Exception):
    """An earlier step in the same home has made this one impossible."""


class Home:
    def __init__(self, name, world, client, provider, stranger, rng: random.Random):
        self.name, self.world, self.client, self.provider, self.rng = name, world, client, provider, rng
        self.stranger = stranger
        """The key of a user in another tenant."""
        self.passwords, self.keys, self.links, self.subjects = [PASSWORD], [], [], []
        self.codes = []
        """Recovery codes and secrets of authenticator apps."""
        self.valid_codes = set()
        self.used_up = set()
        """Links that only let their last download be continued."""
        self.files = {}
        self._names = 0
        client.create_tenant(name)
        client.create_user(name, password=PASSWORD, tenant=name, email=f"{name}@example.org")
        client.create_bucket(name, shards=1, tenant=name)
        self.own = self.key()
        for key in FILES:
            self.put(key)

    # --- acting

    def fresh(self):
        self._names += 1
        return f"{self.name}-{self._names}"

    def key(self, **options):
        made = self.client.create_access_key(user=self.name, **options)
        self.keys.append((made.access_key, made.secret_key))
        return self.keys[-1]

    def give(self, id, **options):
        self.keys.append((id, f"secret of {self.fresh()}"))
        self.client.give_access_key(*self.keys[-1], user=self.name, replace=True, **options)

    def api(self, method, path, body=None, token=None):
        headers = {"Authorization": f"Bearer {token or ':'.join(self.own)}"}
        answer = self.world.call(method, path, None if body is None else json.dumps(body).encode(), headers)
        if answer.status >= 300:
            raise RefusedError(answer.body)
        return answer.json if answer.body else None

    def s3(self, method, key="", query=None, body=b"", headers=None):
        path = f"{self.name}/{key}" if key else self.name
        answer = Account(self.world.place(0).s3_url, *self.own).send(method, path, query, body, headers)
        if answer.status >= 300:
            raise RefusedError(answer.body)

    def put(self, key, acl="private"):
        content = self.fresh().encode()
        self.s3("PUT", key, body=content, headers={"x-amz-acl": acl})
        self.files[key] = content

    def setting(self, name, value):
        self.api("DELETE" if value is None else "PUT", f"/v1/buckets/{self.name}/{name}", value)

    def statement(self, effect, path="*", action="s3:GetObject", **more):
        return {"Effect": effect, "Action": action, "Resource": f"arn:aws:s3:::{self.name}/{path}", **more}

    def bucket_policy(self, *statements):
        self.setting("policy", {"policy": document(*statements)} if statements else None)

    def policy(self, *statements, name=None):
        name = name or self.fresh()
        self.client.set_policy(name, document(*statements), tenant=self.name)
        return name

    def link(self, **body):
        made = self.api("POST", "/v1/shares", {"bucket": self.name, "key": FILES[0], **body})
        if url := made.get("url"):
            self.links.append(url[url.index("/s/") :])
        return f"/v1/shares/{made['id']}"

    def session(self):
        answer = self._login(self.world, self.passwords[-1])
        if answer.status == 401 and (codes := sorted(code for code in self.valid_codes if "-" in code)):
            answer = self._enter(self.world, answer, codes[0])
            self.valid_codes.remove(codes[0])
        if answer.status != 200:
            raise RefusedError(answer.body)
        return answer.json["token"]

    def factor(self, verb, token, **body):
        password = {} if verb == "confirm" else {"password": self.passwords[-1]}
        answer = self.api("POST", f"/v1/auth/factors/{verb}", body | password, token) or {}
        if codes := answer.get("recovery_codes"):
            self.codes += codes[:3]
            self.valid_codes = {code for code in self.valid_codes if "-" not in code} | set(codes[:3])
        return answer

    def add_app(self, token):
        secret = self.factor("begin", token, kind="totp")["secret"]
        self.factor("confirm", token, kind="totp", code=pyotp.TOTP(secret).now())
        self.codes.append(secret)
        self.valid_codes = {code for code in self.valid_codes if "-" in code} | {secret}

    def set_provider(self, **rule):
        """Each home has an issuer of its own."""
        rules = [{"subject": "*", "tenant": self.name} | rule]
        self.client.set_provider(self.name, **self.provider(self.name).settings(rules=rules))

    def person(self):
        """Sign in through the provider for the first time, and return the user's name."""
        self.subjects.append(subject := self.fresh())
        self.provider(self.name).person(subject, preferred_username=subject)
        if not self._sso(self.world, subject):
            raise RefusedError(subject)
        return subject

    # --- looking

    def sight(self, world):
        """All that somebody can do in `world`, as pairs (who, what)."""
        tokens, seen = {}, set()
        for subject in self.subjects:  # first, as a sign-in may change the user
            tokens[subject] = self._sso(world, subject)
            seen |= {(subject, "be a web identity")} if self._web_identity(world, subject) else set()
        for password in self.passwords:
            answer = self._login(world, password)
            seen |= {(password, "pass the first step")} if answer.status in (200, 401) else set()
            tokens[password] = answer.json["token"] if answer.status == 200 else ""
        tokens |= {":".join(key): ":".join(key) for key in self.keys}
        for who, token in tokens.items():
            seen |= {(who, what) for what in self._with_token(world, token)} if token else set()
        seen |= {("a stranger", what) for what in self._over_s3(world, self.stranger)}
        seen |= {("anybody", what) for what in self._over_s3(world, None)}
        seen |= {
            (link, "read") for link in self.links if world.call("HEAD", link, authorised=False).status < 400
        }
        return seen | {("the cluster", what) for what in self._sent_out(world)}

    def working_codes(self, world, codes):
        """Those of `codes` that sign the user in. This uses them up."""
        for password in self.passwords:
            for code in codes:
                if (asked := self._login(world, password)).status != 401:
                    break
                typed = code if "-" in code else pyotp.TOTP(code).at(int(time.time()) + 30)
                if self._enter(world, asked, typed).status == 200:
                    yield code

    def _login(self, world, password):
        body = json.dumps({"user": self.name, "password": password}).encode()
        answer = world.call("POST", "/v1/auth/login", body, authorised=False)
        assert answer.status in (200, 401, 403), answer.body
        return answer

    def _enter(self, world, asked, code):
        body = json.dumps({"challenge": asked.json["error"]["challenge"], "code": code}).encode()
        return world.call("POST", "/v1/auth/code", body, authorised=False)

    def _sso(self, world, subject):
        browser = Browser()
        browser.sign_in(world.api_url(), self.name, subject)
        return browser.token

    def _web_identity(self, world, subject):
        asked = {
            "Action": "AssumeRoleWithWebIdentity",
            "WebIdentityToken": self.provider(self.name).token(subject),
        }
        return b"<SessionToken>" in Browser().ask(f"{world.place(0).s3_url}/", urlencode(asked))[1]

    def _with_token(self, world, token):
        def works(method, path):
            answer = world.call(
                method, path, b"x" if method == "PUT" else None, {"Authorization": f"Bearer {token}"}
            )
            assert answer.status < 500, answer.body
            return answer.status < 300

        if not works("GET", "/v1/auth/me"):
            return
        objects = f"/v1/buckets/{self.name}/objects"
        asks = [("HEAD", f"{objects}/{key}") for key in FILES] + [
            ("GET", objects),
            ("PUT", f"{objects}/probe"),
        ]
        asks += [("GET", "/v1/users?limit=1"), ("GET", "/v1/cluster/epochs")]
        yield "sign in"
        yield from (" ".join(ask) for ask in asks if works(*ask))
        if ":" in token:
            account = Account(world.place(0).s3_url, *token.split(":"))
            if account.send("PUT", f"{self.name}/probe", None, b"x", SSE_C).status == 200:
                yield "write with SSE-C"

    def _over_s3(self, world, key):
        account = Account(world.place(0).s3_url, *key or ("", ""))
        for path in (*(f"{self.name}/{key}" for key in FILES), self.name):
            if account.send("GET", path, signed=bool(key)).status == 200:
                yield f"get {path}"
        if key:
            return
        preflight = {"origin": ORIGIN, "access-control-request-method": "GET"}
        if account.send("OPTIONS", f"{self.name}/a", headers=preflight, signed=False).status == 200:
            yield "use CORS"
        if (
            account.send("GET", FILES[0], headers={"host": f"{self.name}.sites.example"}, signed=False).status
            == 200
        ):
            yield "visit the website"

    def _sent_out(self, world):
        """Events are sent in the background, so this goes by the settings."""
        rules = world.call("GET", f"/v1/buckets/{self.name}/notifications?tenant={self.name}")
        if rules.status == 200 and rules.json["rules"]:
            urls = {target["name"]: target["url"] for target in world.json_of("/v1/targets")["targets"]}
            yield from (
                f"notify {urls[rule['target']]}" for rule in rules.json["rules"] if rule["target"] in urls
            )


def document(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


STEPS = []


def step(*settings, blunt=False, deletes=False):
    """`settings`: those of the bucket that it changes. `blunt`: a restore withholds more than either state forbids.
    `deletes`: it deletes what `sight` tries to read."""

    def register(function):
        function.settings, function.blunt, function.deletes = settings, blunt, deletes
        STEPS.append(function)
        return function

    return register


def soon(home):
    return datetime.now(UTC) + timedelta(hours=home.rng.randint(1, 9))


# --- nothing is lost


@step()
def quotas_change(home):
    home.link()
    yield
    home.client.change_user(home.name, max_objects=1000, end_sessions=True)
    home.client.change_tenant(home.name, max_objects=1000)


@step()
def files_change(home):
    home.put("changed")
    home.put("deleted")
    yield
    home.put("changed")
    home.put("new")
    home.s3("DELETE", "deleted")
    del home.files["deleted"]


@step()
def access_is_given(home):
    yield
    home.key()
    home.link()
    home.client.change_user(home.name, role="viewer")
    home.bucket_policy(home.statement("Allow", Principal="*"))


@step()
def lifetimes_grow(home):
    home.give(id := home.fresh(), lifetime_s=3600)
    link = home.link(expires=soon(home).isoformat())
    yield
    home.client.give_access_key(*home.keys[-1], user=home.name, replace=True, lifetime_s=7200, label=id)
    home.api("PATCH", link, {"expires": None})


# --- users and tenants


@step()
def user_is_disabled(home):
    home.link()
    yield
    home.client.change_user(home.name, state="disabled")


@step()
def user_is_deleted(home):
    home.link()
    yield
    home.client.delete_user(home.name)


@step(blunt=True)
def user_moves(home):
    yield
    home.client.change_user(home.name, tenant="strangers")


@step()
def role_is_lowered(home):
    home.client.change_user(home.name, role=home.rng.choice(("operator", "viewer")))
    yield
    home.client.change_user(home.name, role="user")


@step(blunt=True)
def user_is_limited(home):
    yield
    home.client.change_user(home.name, **home.rng.choice(({"confined": True}, {"policies": ["readonly"]})))


@step()
def tenant_is_disabled(home):
    yield
    home.client.change_tenant(home.name, state="disabled")


# --- signing in


@step()
def password_changes(home):
    yield
    home.client.set_user_password(home.name, password := f"the password {home.fresh()}")
    home.passwords.append(password)


@step(blunt=True)
def address_changes(home):
    yield
    home.client.change_user(home.name, email=f"{home.fresh()}@example.org")


@step(blunt=True)
def app_is_added(home):
    token = home.session()
    yield
    home.add_app(token)


@step(blunt=True)
def app_is_replaced(home):
    home.add_app(token := home.session())
    yield
    home.add_app(token)


@step(blunt=True)
def app_is_removed(home):
    home.add_app(token := home.session())
    yield
    home.factor("remove", token, kind="totp")
    home.valid_codes = set()


@step(blunt=True)
def recovery_codes_are_replaced(home):
    home.add_app(token := home.session())
    yield
    home.factor("begin", token, kind="recovery")


@step()
def recovery_code_is_used(home):
    home.add_app(home.session())
    yield
    home.session()


# --- keys


@step()
def key_is_revoked(home):
    id, _ = home.key()
    yield
    home.client.revoke_access_key(id)


@step()
def given_key_is_revoked(home):
    home.give(home.fresh())
    home.give(id := home.fresh())
    yield
    home.client.revoke_access_key(id)
    home.give(home.fresh())


@step()
def secret_changes(home):
    home.give(id := home.fresh())
    yield
    home.give(id)


@step(blunt=True)
def key_is_limited(home):
    home.give(home.fresh())
    key = home.keys[-1]
    yield
    limit = home.rng.choice(
        ({"grants": [Grant(home.name, "open/", read=True, write=False)]}, {"policies": ["readonly"]})
    )
    home.client.give_access_key(*key, user=home.name, replace=True, **limit)


# --- policies and groups


def narrows_policy(home, attach):
    everything = home.statement("Allow", action="s3:*")
    attach(name := home.policy(everything))
    yield
    narrower = home.rng.choice(
        ([home.statement("Allow", "open/*")], [everything, home.statement("Deny", "shut/*")])
    )
    home.policy(*narrower, name=name)


@step(blunt=True)
def policy_of_user_changes(home):
    yield from narrows_policy(home, lambda name: home.client.change_user(home.name, policies=[name]))


@step(blunt=True)
def policy_of_key_changes(home):
    yield from narrows_policy(home, lambda name: home.key(policies=[name]))


@step(blunt=True)
def policy_of_group_changes(home):
    def attach(name):
        home.client.set_group(name, [name], tenant=home.name)
        home.client.change_user(home.name, groups=[name])

    yield from narrows_policy(home, attach)


@step(blunt=True)
def group_changes(home):
    home.client.set_group(name := home.fresh(), ["readwrite"], tenant=home.name)
    home.client.change_user(home.name, groups=[name])
    yield
    home.client.set_group(name, ["readonly"], tenant=home.name)


@step()
def unused_policy_and_group_are_deleted(home):
    name = home.policy(home.statement("Allow"))
    home.client.set_group(name, [name], tenant=home.name)
    yield
    home.client.delete_group(name, tenant=home.name)
    home.client.delete_policy(name, tenant=home.name)


# --- single sign-on


@step()
def provider_is_deleted(home):
    home.set_provider()
    home.person()
    yield
    home.client.delete_provider(home.name)


@step(blunt=True)
def rules_change(home):
    home.set_provider()
    home.person()
    yield
    home.set_provider(**home.rng.choice(({"subject": "nobody"}, {"policies": ["readonly"]})))


@step(blunt=True)
def policy_of_provider_changes(home):
    yield from narrows_policy(home, lambda name: home.set_provider(policies=[name]))
    home.person()


@step()
def person_is_overruled(home):
    home.set_provider(role="viewer")
    name = home.person()
    yield
    home.client.change_user(name, role="user")


@step(blunt=True)
def newcomer_is_disabled(home):
    home.set_provider()
    yield
    home.client.change_user(home.person(), state="disabled")


# --- links and shares


@step()
def link_is_revoked(home):
    home.link(key=FILES[1])
    link = home.link()
    yield
    home.api("DELETE", link)


@step()
def link_gets_password(home):
    link = home.link()
    yield
    home.api("PATCH", link, {"password": PASSWORD})


@step()
def link_is_used_up(home):
    home.link(downloads=1)
    path = home.links[-1]
    yield
    home.world.call("GET", path, authorised=False)
    home.used_up.add(path)


@step()
def share_is_revoked(home):
    share = home.link(user="stranger")
    yield
    home.api("DELETE", share)


# --- buckets


@step("policy")
def allow_is_removed(home):
    kept = home.statement("Allow", "open/*", Principal="*")
    home.bucket_policy(kept, home.statement("Allow", "shut/*", Principal={"AWS": "strangers"}))
    yield
    home.bucket_policy(*home.rng.choice(([kept], [])))


@step("policy", blunt=True)
def deny_is_added(home):
    home.put(FILES[1], "public-read")
    yield
    home.bucket_policy(home.statement("Deny", "shut/*", Principal="*"))


@step("policy")
def deny_is_lifted(home):
    home.bucket_policy(home.statement("Deny", "shut/*", Principal="*"))
    yield
    home.bucket_policy()


@step("public-access-block")
def public_access_is_blocked(home):
    home.put(FILES[0], "public-read")
    yield
    home.setting("public-access-block", {"ignore_public_acls": True})


@step("policy", "public-access-block", blunt=True)
def restricted_policy_stops_being_public(home):
    named = home.statement("Allow", "shut/*", Principal={"AWS": "strangers"})
    home.bucket_policy(named, home.statement("Allow", "open/*", Principal="*"))
    home.setting("public-access-block", {"restrict_public_buckets": True})
    yield
    home.bucket_policy(named)


@step("acl")
def bucket_acl_ends(home):
    home.s3(
        "PUT",
        query={"acl": ""},
        headers={"x-amz-acl": home.rng.choice(("public-read", "authenticated-read"))},
    )
    yield
    home.s3("PUT", query={"acl": ""}, headers={"x-amz-acl": "private"})


@step("ownership")
def acls_are_switched_off(home):
    home.put(FILES[0], "public-read")
    yield
    rule = b"<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>"
    home.s3("PUT", query={"ownershipControls": ""}, body=rule)


@step()
def file_acls_end(home):
    if home.rng.random() < 0.5:
        home.setting("versioning", {"versioning": "enabled"})
    for key in FILES:
        home.put(key, "public-read")
    yield
    home.s3("PUT", FILES[0], {"acl": ""}, headers={"x-amz-acl": "private"})
    home.put(FILES[1])


@step(blunt=True, deletes=True)
def public_file_is_deleted(home):
    home.setting("versioning", {"versioning": "enabled"})
    for key in FILES:
        home.put(key, "public-read")
    yield
    home.s3("DELETE", FILES[0])
    home.files.pop(FILES[0], None)


@step(blunt=True, deletes=True)
def public_bucket_is_removed(home):
    home.put(FILES[0], "public-read")
    home.bucket_policy(home.statement("Allow", "shut/*", Principal="*"))
    yield
    for key in (*home.files, "probe"):
        home.s3("DELETE", key)
    home.files = {}
    home.s3("DELETE")


def closes_by_tag(home, apply):
    apply({"Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}})
    yield
    tags = b"<Tagging><TagSet><Tag><Key>class</Key><Value>secret</Value></Tag></TagSet></Tagging>"
    home.s3("PUT", FILES[1], {"tagging": ""}, tags)


@step("policy", blunt=True)
def file_is_closed_by_a_tag(home):
    def apply(condition):
        home.bucket_policy(
            home.statement("Allow", Principal="*"), home.statement("Deny", Principal="*", **condition)
        )

    yield from closes_by_tag(home, apply)


@step(blunt=True)
def file_is_closed_to_a_key_by_a_tag(home):
    def apply(condition):
        home.key(policy=document(home.statement("Allow"), home.statement("Deny", **condition)))

    yield from closes_by_tag(home, apply)


@step("cors")
def cors_ends(home):
    home.setting("cors", {"rules": [{"origins": [ORIGIN], "methods": ["GET"]}]})
    yield
    home.setting(
        "cors",
        home.rng.choice((None, {"rules": [{"origins": ["https://other.example"], "methods": ["GET"]}]})),
    )


@step("website")
def website_ends(home):
    home.put(FILES[0], "public-read")
    home.setting("website", {"index": "index.html"})
    yield
    home.setting("website", None)


@step("sse-c")
def sse_c_is_blocked(home):
    yield
    home.setting("sse-c", {"blocked": True})


@step(blunt=True)
def bucket_changes_hands(home):
    home.link()
    yield
    home.client.change_bucket(home.name, tenant="strangers")


def notifies(home):
    home.client.create_target(name := home.fresh(), f"{home.provider('webhooks').url}/{name}", local=True)
    home.setting("notifications", {"rules": [{"target": name, "events": ["s3:ObjectTagging:*"]}]})
    return name


@step("notifications")
def notifications_end(home):
    notifies(home)
    yield
    home.setting("notifications", {"rules": []})


@step()
def webhook_is_deleted(home):
    name = notifies(home)
    yield
    home.client.delete_target(name)
