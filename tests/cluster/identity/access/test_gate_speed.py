"""What policies and temporary keys add to the cost of a request (docs/benchmarks.md)."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path

import aiohttp
import boto3
import pytest
import uvloop
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few
from tools.lab.bench.target import cpu_of_pid

ROUNDS, REQUESTS, CLIENTS = few(2, 32), 320, 16
HOME = "arn:aws:s3:::homes/${aws:username}/*"
POLICY = json.dumps(
    {
        "Statement": [
            {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": HOME},
            {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::homes",
             "Condition": {"StringLike": {"s3:prefix": "${aws:username}/*"}}},
            {"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::homes/*/secret/*"},
        ]
    }
)  # fmt: skip


@pytest.mark.figures
def test_the_cheapest_request_under_a_policy_beside_one_with_a_plain_key(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1) as world:
        s3_url = world.place(0).s3_url
        assert world.call("POST", "/v1/users", b'{"name": "ann"}').status == 201
        keys: dict[str, tuple[str, ...]] = {}
        for name, more in (("plain", {}), ("plain again", {}), ("policy", {"policy": POLICY})):
            made = world.call("POST", "/v1/keys", json.dumps({"user": "ann", **more}).encode()).json
            keys[name] = made["access_key"], made["secret_key"]
        access, secret = keys["plain"]
        sts = boto3.client(
            "sts", "us-east-1", endpoint_url=s3_url, aws_access_key_id=access, aws_secret_access_key=secret
        )
        got = sts.assume_role(RoleArn="arn:aws:iam::0:role/any", RoleSessionName="speed", Policy=POLICY)
        keys["temporary"] = tuple(
            got["Credentials"][one] for one in ("AccessKeyId", "SecretAccessKey", "SessionToken")
        )
        ann, url = {"Authorization": f"Bearer {access}:{secret}"}, f"{s3_url}/homes/ann/a"
        assert world.call("PUT", "/v1/buckets/homes", b"{}", headers=ann).status == 201
        assert world.call("PUT", "/v1/buckets/homes/objects/ann/a", bytes(4096), headers=ann).status == 200

        async def cost_s(key: tuple[str, ...]) -> float:
            request = AWSRequest("GET", url)
            S3SigV4Auth(Credentials(*key), "s3", "us-east-1").add_auth(request)
            async with aiohttp.ClientSession(headers=dict(request.headers), raise_for_status=True) as session:

                async def get() -> None:
                    for _ in range(REQUESTS // CLIENTS):
                        async with session.get(url) as answer:
                            await answer.read()

                before_s = cpu_of_pid(world.pid(0)) or 0.0
                await asyncio.gather(*(get() for _ in range(CLIENTS)))
                return (cpu_of_pid(world.pid(0)) or 0.0) - before_s

        for key in keys.values():  # fills the caches
            uvloop.run(cost_s(key))
        rounds = [
            {name: uvloop.run(cost_s(keys[name])) for name in list(keys)[:: -1 if turn % 2 else 1]}
            for turn in range(ROUNDS)
        ]
        used_s = {name: sum(one[name] for one in rounds) for name in keys}
        for name, own_s in used_s.items():
            rate, share = ROUNDS * REQUESTS / own_s, own_s / used_s["plain"]
            record_property(name, f"{rate:.0f} gets per CPU-second, at {share:.0%} of the plain cost")
