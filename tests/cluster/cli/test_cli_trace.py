"""`atoll trace`, with the refusals that boto3 meets."""

import json
import secrets
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import Invalid, NotFound
from tests.support.cli.runner import Atoll, on_cluster
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto, refusal
from tools.cli.cluster import trace as command

atoll = pytest.fixture(on_cluster)


def post(cluster: ClusterWorld, path: str, **body: object) -> Any:
    answer = cluster.call("POST", path, json.dumps(body).encode())
    assert answer.status < 300, answer.body
    return answer.json


def new_user(cluster: ClusterWorld, **fields: object) -> str:
    return str(post(cluster, "/v1/users", name=f"app-{secrets.token_hex(4)}", **fields)["name"])


def new_key(cluster: ClusterWorld, user: str, **fields: object) -> tuple[str, str]:
    key = post(cluster, "/v1/keys", user=user, **fields)
    return key["access_key"], key["secret_key"]


def two_hours_ago(**options: object) -> datetime:
    return datetime.now(UTC) - timedelta(hours=2)


def bearer(key: tuple[str, str]) -> dict[str, str]:
    return {"Authorization": f"Bearer {key[0]}:{key[1]}"}


def test_each_refusal_has_its_cause(
    atoll: Atoll, cluster: ClusterWorld, bucket: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: refusals at all peers are kept while nobody watches, tell their causes apart, and show no secret."""
    user = new_user(cluster, tenant="operators", limits={"bytes": 1})
    key, reader = new_key(cluster, user), new_key(cluster, user, grants=[{"bucket": bucket, "read": True}])
    outsider = new_key(cluster, new_user(cluster))
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:*Object"}
    policy = {"Statement": [deny | {"Resource": f"arn:aws:s3:::{bucket}/policy*"}]}
    boto(cluster).put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    tries = {
        "secret": ((key[0], reader[1]), "the secret key is wrong"),
        "unknown": ((key[1], key[1]), "the access key is unknown"),
        "grant\x1b[2J": (reader, "may not write"),
        "tenant": (outsider, "in another tenant"),
        "policy": (key, "statement 1 of the policy"),
        "quota": (key, "QuotaExceeded"),
        "clock": (key, "120 minutes behind"),
    }
    boto(cluster, key=key).delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "policy-bulk"}]})
    assert refusal(boto(cluster).get_object, Bucket=bucket, Key="missing")[0] == 404
    for number, (name, (used, _)) in enumerate(tries.items()):
        if name == "clock":
            for signer in ("botocore.auth", "botocore.crt.auth"):
                monkeypatch.setattr(f"{signer}.get_current_datetime", two_hours_ago)
        s3 = boto(cluster, number % 3, key=used, retries={"total_max_attempts": 1})
        refusal(s3.put_object, Bucket=bucket, Key=name, Body=b"x" * 100_000)
    path = f"/v1/buckets/{bucket}/objects"
    assert cluster.call("GET", f"{path}/api-tenant", None, bearer(outsider)).code == "NoSuchBucket"
    assert cluster.call("GET", f"{path}/api-secret", None, bearer((key[0], reader[1]))).status == 403

    def refusals(*options: str) -> dict[str, str]:
        ran = atoll("trace", "--errors", "--for", "0", "-o", "jsonl", *options)
        return {line["key"]: f"{line['error']}: {line['cause']}" for line in map(json.loads, ran.lines)}

    causes = refusals("--bucket", bucket)
    expected = {name: words for name, (_, words) in tries.items()}
    expected |= {
        "policy-bulk": "statement 1",
        "api-tenant": "in another tenant",
        "api-secret": "secret key is wrong",
    }
    assert causes.keys() == expected.keys()
    for name, words in expected.items():
        assert words in causes[name]
    of_key = {"secret", "policy", "quota", "clock", "policy-bulk", "api-secret"}
    assert refusals("--key", key[0]).keys() == of_key
    assert refusals("--user", user.upper()).keys() == {*of_key, "grant\x1b[2J"}
    text = atoll("trace", "--errors", "--for", "0", "--bucket", bucket).out
    assert f"key {key[0]} of {user}" in text
    assert not any(hidden in text for hidden in (key[1], reader[1], "\x1b"))


def test_any_peer_continues_a_trace_that_is_audited_once(cluster: ClusterWorld, bucket: str) -> None:
    with cluster.client(0, pin=True) as first, cluster.client(1, pin=True) as second:
        everything, page = first.trace(), first.trace(bucket=bucket)
        for peer in range(3):
            assert cluster.call("PUT", f"/v1/buckets/{bucket}/objects/{peer}", b"x", peer=peer).status == 200
        page = second.trace(bucket=bucket, after=page["next"])
        assert [(line["key"], line["peer"]) for line in page["requests"]] == [
            (str(peer), f"peer-{peer + 1}") for peer in range(3)
        ]
        assert not first.trace(bucket=bucket, after=page["next"])["requests"]
        assert "/v1/trace" not in str(first.trace(after=everything["next"])["requests"])
        for after in (page["next"], "made-up"):  # they would avoid the audit log
            with pytest.raises(Invalid):
                first.trace(after=after)
    texts = [row["text"] for row in cluster.json_of("/v1/audit?kind=trace")["events"]]
    assert texts.count(f"root began to trace requests in the bucket {bucket}") == 1


def test_only_operators_may_trace_and_only_while_they_are(cluster: ClusterWorld) -> None:
    operator = new_user(cluster, role="operator")
    key = new_key(cluster, operator)
    others = (
        new_key(cluster, new_user(cluster, role="viewer")),
        new_key(cluster, operator, policies=["readonly"]),
        new_key(cluster, operator, grants=[{"read": True}]),
    )
    for other in others:
        assert cluster.call("POST", "/v1/trace", b"{}", bearer(other)).status == 403
    body = json.dumps({"after": cluster.call("POST", "/v1/trace", b"{}", bearer(key)).json["next"]}).encode()
    assert cluster.call("POST", "/v1/trace", body, bearer(key)).status == 200
    assert cluster.call("PATCH", f"/v1/users/{operator}", b'{"role": "viewer"}').status == 200
    assert cluster.call("POST", "/v1/trace", body, bearer(key)).status == 403


def test_it_survives_its_peer_and_names_it_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    atoll, pages = Atoll(tmp_path, monkeypatch), command._pages

    def with_a_death(*arguments: Any) -> Any:
        for number, page in enumerate(pages(*arguments)):
            yield page
            if number == 0:
                world.kill(0)
                world.call("GET", "/v1/buckets/later", peer=1)
            if number == 3:
                return

    monkeypatch.setattr(command, "_pages", with_a_death)
    with ClusterWorld(tmp_path / "peers", options=["--partition-power", "8"]) as world:
        atoll.use_real(world, 0)
        ran = atoll("trace", "--bucket", "later", "--for", "60")
    assert (ran.code, ran.out.count("404  get_bucket  later"), ran.err.count("peer-1 are missing")) == (
        0,
        1,
        1,
    ), ran


def test_it_outlasts_peers_that_cannot_answer(capsys: pytest.CaptureFixture[str]) -> None:
    answers: list[Any] = [NotFound("too old"), NotFound("too old"), {"next": "b"}]

    def ask(after: str) -> Any:
        assert after == "a"
        if isinstance(answer := answers.pop(0), Exception):
            raise answer
        return answer

    pages = command._pages({"next": "a"}, ask, 600)
    assert [next(pages), next(pages)] == [{"next": "a"}, {"next": "b"}]
    assert capsys.readouterr().err.count("too old") == 1
