"""A revoked access key takes with it what it made for its own user."""

import json
import secrets
from pathlib import Path
from typing import Any

from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until


def test_the_links_shares_and_keys_of_a_key_are_listed_and_end_with_it(cluster: ClusterWorld) -> None:
    def call(by: dict[str, Any], method: str, path: str, body: object = None) -> Any:
        headers = {"Authorization": f"Bearer {by['access_key']}:{by['secret_key']}"}
        answer = cluster.call(method, path, b"" if body is None else json.dumps(body).encode(), headers)
        assert answer.status < 300, answer.body
        return answer.json if answer.body else None

    ann, bob = (f"{name}-{secrets.token_hex(4)}" for name in ("ann", "bob"))
    with cluster.client(0, pin=True) as root:
        root.create_user(ann, role="operator")
        root.create_user(bob)
        stolen = root.create_access_key(user=ann).to_json()
        call(stolen, "PUT", f"/v1/buckets/{ann}", {"shards": 1})
        call(stolen, "PUT", f"/v1/buckets/{ann}/objects/file", "text")
        child, successor = (call(stolen, "POST", "/v1/keys", {"label": label}) for label in ("thief", "next"))
        of_bob = call(stolen, "POST", "/v1/keys", {"user": bob})
        call(stolen, "PUT", f"/v1/keys/{ann}", {"user": ann, "secret_key": "a given secret"})
        call(stolen, "POST", "/v1/shares", {"bucket": ann, "key": "file", "user": bob})
        call(child, "POST", "/v1/shares", {"bucket": ann, "key": "file"})
        kept = call(successor, "POST", "/v1/shares", {"bucket": ann, "key": "file"})

        path = f"/v1/keys/{stolen['access_key']}"
        assert set(call(successor, "GET", path)["made"]) == {
            f"access key {child['access_key']} (thief)", f"access key {ann}", f"link to {ann}/file", f"share of {ann}/file",
        }  # fmt: skip
        call(successor, "DELETE", path)
        assert [key.access_key for key in root.access_keys(user=ann)] == [successor["access_key"]]
        assert [key.access_key for key in root.access_keys(user=bob)] == [of_bob["access_key"]]
        assert [one["id"] for one in call(successor, "GET", "/v1/shares?people=true")["shares"]] == [
            kept["id"]
        ]
        root.delete_user(ann)


def test_the_commands_list_what_ends_with_a_key_or_its_secret(cluster: ClusterWorld, tmp_path: Path) -> None:
    name = f"ann-{secrets.token_hex(4)}"
    secret, file = tmp_path / "secret", tmp_path / "file.toml"
    file.write_text(f'[users.{name}]\n[keys.{name}]\nuser = "{name}"\nsecret-file = "{secret}"\n')

    def child_of(text: str) -> str:
        headers = {"Authorization": f"Bearer {name}:{text}"}
        wait_until(lambda: cluster.call("GET", "/v1/keys", b"", headers).status == 200, "the secret works")
        return str(cluster.call("POST", "/v1/keys", b"{}", headers).json["access_key"])

    secret.write_text("the first secret")
    assert cluster.atoll("apply", str(file)).returncode == 0
    first = child_of("the first secret")
    secret.write_text("the second secret")
    ran = cluster.atoll("apply", str(file))
    assert f"secret changed, which ends: access key {first}" in ran.stdout + ran.stderr, ran.stderr
    second = child_of("the second secret")
    assert cluster.atoll("key", "revoke", name).stderr.partition("with it:")[2].split() == [
        "access",
        "key",
        second,
    ]
    assert not cluster.json_of(f"/v1/keys?user={name}")["keys"]


def test_the_sign_in_links_of_a_key_and_their_sessions_end_with_it(cluster: ClusterWorld) -> None:
    def post(path: str, body: object, by: str = "") -> Any:
        headers = {"Authorization": f"Bearer {by}"} if by else {"Authorization": ""}
        return cluster.call("POST", path, json.dumps(body).encode(), headers)

    def link(by: str, user: str, *, invite: bool = False) -> str:
        return post(f"/v1/users/{user}/link", {"invite": invite}, by).json["url"].split("#/")[1].split("/")[1]

    def session(ticket: str) -> str:
        return post("/v1/auth/link", {"link": ticket}).json["token"]

    def status(by: str) -> int:
        return cluster.call("GET", "/v1/auth/me", b"", {"Authorization": f"Bearer {by}"}).status

    ann, bob = (f"{name}-{secrets.token_hex(4)}" for name in ("ann", "bob"))
    with cluster.client(0, pin=True) as root:
        for name in (ann, bob):
            root.create_user(name, role="operator")
        key = root.create_access_key(user=ann)
        stolen = f"{key.access_key}:{key.secret_key}"
        own, other = session(link(stolen, ann)), session(link(stolen, bob))
        child = post("/v1/keys", {}, own).json
        ending = [own, other, session(link(other, ann)), f"{child['access_key']}:{child['secret_key']}"]
        unused, invitation = link(stolen, ann), link(stolen, ann, invite=True)
        kept = session(root.make_sign_in_link(ann).url.rpartition("/")[2])
        assert [status(by) for by in ending] == [200] * 4

        root.revoke_access_key(key.access_key)
        assert [status(by) for by in ending] == [401, 401, 401, 403]
        assert post("/v1/auth/link", {"link": unused}).json["error"]["code"] == "CodeExpired"
        reset = post("/v1/auth/reset", {"code": invitation, "password": secrets.token_hex(12)})
        assert reset.json["error"]["code"] == "CodeExpired" and not root.user(ann).password
        listed = cluster.call("GET", "/v1/auth/sessions", b"", {"Authorization": f"Bearer {kept}"})
        assert [one["current"] for one in listed.json["sessions"]] == [True]
        for name in (ann, bob):
            root.delete_user(name)
