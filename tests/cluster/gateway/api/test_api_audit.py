"""The audit log and the journal tell people who did what, and name no file of another tenant."""

import json
import secrets
from typing import Any

from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until


def send(
    cluster: ClusterWorld, method: str, path: str, body: object, by: dict[str, str] | None = None
) -> Any:
    answer = cluster.call(method, path, json.dumps(body).encode(), by)
    assert answer.status < 300, answer.body
    return answer.json


def user_with_key(cluster: ClusterWorld, **fields: str) -> tuple[str, dict[str, str]]:
    name = f"ann-{secrets.token_hex(4)}"
    send(cluster, "POST", "/v1/users", {"name": name, **fields})
    key = send(cluster, "POST", "/v1/keys", {"user": name})
    return name, {"Authorization": f"Bearer {key['access_key']}:{key['secret_key']}"}


def rows(cluster: ClusterWorld, query: str, by: dict[str, str] | None = None) -> list[dict[str, str]]:
    return list(cluster.call("GET", f"/v1/audit?{query}", None, by).json["events"])


def test_a_change_says_what_was_changed(cluster: ClusterWorld, bucket: str) -> None:
    ann, _ = user_with_key(cluster)
    team = f"team-{secrets.token_hex(4)}"
    send(cluster, "POST", "/v1/tenants", {"name": team})
    for change, words in (
        ({"tenant": team}, f"moved from tenant {ann} to {team}"),
        ({"role": "viewer", "state": "disabled", "tenant": team}, "role from user to viewer; disabled"),
        (
            {"limits": {"bytes": 5 * 10**9}, "email": f"{ann}@example.org"},
            "quota 4.7 GiB; e-mail address changed",
        ),
        ({"policies": ["readonly"]}, "policies: readonly; limited to what policies allow"),
        ({"end_sessions": True}, "signed out everywhere"),
    ):
        send(cluster, "PATCH", f"/v1/users/{ann}", change)
        row = rows(cluster, f"user={ann}&kind=user.change")[-1]
        assert (row["about"], row["text"]) == (ann, f"root changed the user {ann} ({words})")
    send(cluster, "PATCH", f"/v1/tenants/{team}", {"limits": {"objects": 5}})
    assert rows(cluster, f"user={team}")[-1]["text"] == f"root changed the tenant {team} (quota 5 objects)"
    send(cluster, "PATCH", f"/v1/buckets/{bucket}", {"tenant": team})
    assert f"given to tenant {team}" in rows(cluster, f"user={bucket}")[-1]["text"]
    send(cluster, "PATCH", f"/v1/buckets/{bucket}", {"tenant": "operators"})


def test_the_journal_says_who_commanded_what(cluster: ClusterWorld) -> None:
    ann, by = user_with_key(cluster, role="operator")
    assert cluster.call("POST", "/v1/cluster/workers/scrub/resume?node=peer-2", None, by).status == 200
    assert cluster.call("POST", "/v1/cluster/ring/code", b'{"code": "9+9"}', by).status >= 400
    done, refused = (
        f"{ann} resumed the worker scrub on peer-2",
        f"{ann} tried to change the erasure code to 9+9",
    )
    first, second = rows(cluster, f"user={ann}&kind=cluster")
    assert first["text"] == done and second["text"].startswith(refused)
    assert (second["kind"], second["about"]) == ("cluster.code", "/v1/cluster/ring/code")

    def told() -> set[tuple[str, str]]:
        events = cluster.json_of("/v1/cluster/log")["events"]
        return {(one["code"], one["message"].partition(", but")[0]) for one in events}

    wait_until(lambda: told() >= {("resume", done), ("code_refused", refused)}, "the journal has both")


def test_operators_neither_read_nor_find_the_paths_that_others_share(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: AUDIT-3. What the root key has shared stays visible, for the search after a leak."""
    ann, by = user_with_key(cluster)
    ben, operator = user_with_key(cluster, role="operator")
    send(cluster, "PUT", f"/v1/buckets/{ann}", {}, by)
    send(cluster, "POST", "/v1/shares", {"bucket": ann, "prefix": "divorce/"}, by)
    send(cluster, "POST", "/v1/shares", {"bucket": ann, "prefix": "divorce/", "receive": 100}, by)
    given = send(cluster, "POST", "/v1/shares", {"bucket": ann, "prefix": "divorce/", "user": ben}, by)
    send(cluster, "PATCH", f"/v1/shares/{given['id']}", {"edit": False}, by)
    assert cluster.call("DELETE", f"/v1/shares/{given['id']}", None, by).status == 204
    moves = {"bucket": ann, "steps": [{"key": "divorce/"}], "stage": "begin"}
    send(cluster, "POST", "/v1/shares/moves", moves, by)
    send(cluster, "POST", "/v1/shares", {"bucket": bucket, "prefix": "ours/"})
    for reader in None, operator:
        found = rows(cluster, f"kind=share&user={ann}", reader)
        assert [one["about"] for one in found] == [ann] * 6 and f"with {ben} to view" in found[2]["text"]
        assert found[0][
            "text"
        ] == f"{ann} shared files in the bucket {ann} by a link" and "divorce" not in str(found)
        assert not rows(cluster, f"user={ann}/divorce/", reader)
        assert rows(cluster, f"user={bucket}/ours/", reader)


def texts(cluster: ClusterWorld, bucket: str) -> list[str]:
    return [row["text"].replace(bucket, "B") for row in rows(cluster, f"kind=bucket&user={bucket}")]


def test_both_ports_record_what_is_done_to_a_bucket_without_its_secrets(cluster: ClusterWorld) -> None:
    """Goal: AUDIT-4. A creation that finds the bucket has no row, and a refused change is not recorded as done."""
    ann, by = user_with_key(cluster)
    name, s3 = f"b-{secrets.token_hex(4)}", boto(cluster)
    path = f"/v1/buckets/{name}"
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{name}/*",
    }
    policy = json.dumps({"Statement": [statement | {"Condition": {"StringEquals": {"aws:Referer": "hush"}}}]})
    for _ in range(2):
        send(cluster, "PUT", path, {"shards": 1}, by)
    send(cluster, "PUT", f"{path}/policy", {"policy": policy}, by)
    send(cluster, "PATCH", path, {"title": "hush"}, by)
    assert cluster.call("PUT", f"{path}/versioning", b'{"versioning": "hush"}', by).status == 400
    send(cluster, "PUT", f"{path}/versioning?tenant={ann}", {"versioning": "enabled"})
    assert cluster.call("DELETE", f"{path}/policy", None, by).status == 204
    assert cluster.call("DELETE", path, None, by).status == 204
    s3.create_bucket(Bucket=name, ACL="public-read", ObjectOwnership="ObjectWriter")
    s3.put_bucket_tagging(Bucket=name, Tagging={"TagSet": [{"Key": "hush", "Value": "hush"}]})
    s3.put_public_access_block(Bucket=name, PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    s3.delete_bucket(Bucket=name)
    assert texts(cluster, name) == [
        f"{ann} created the bucket B",
        f"{ann} changed the bucket B (policy set, with public access)",
        f"{ann} changed the bucket B (title set)",
        f"{ann} tried to change the bucket B (versioning), but it failed: invalid argument",
        "root changed the bucket B (versioning enabled)",
        f"{ann} changed the bucket B (policy removed)",
        f"{ann} deleted the bucket B",
        "root created the bucket B",
        "root changed the bucket B (ownership set to ObjectWriter)",
        "root changed the bucket B (acl set to public-read)",
        "root changed the bucket B (tagging set to 1 tag)",
        "root changed the bucket B (public-access-block set to BlockPublicAcls)",
        "root deleted the bucket B",
    ]
