"""A request whose body comes slowly is judged by the rights that its sender has afterwards."""

import json
from contextlib import ExitStack
from pathlib import Path

from peer.gateway.http.context import SLOW_BODY_S
from tests.support.api.held import held
from tests.support.cluster.world import ClusterWorld
from tests.support.s3.world import boto
from tests.support.waiting import wait_until


def test_the_sender_is_checked_again_after_a_slow_body(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1) as world, world.client() as root, ExitStack() as stack:
        root.create_bucket("box")
        statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
        public = json.dumps({"Statement": [statement | {"Resource": "arn:aws:s3:::box/*"}]}).encode()
        setting = json.dumps({"policy": public.decode()}).encode()
        propfind = b'<propfind xmlns="DAV:"><allprop/></propfind>'
        root.put("box", "file", b"text")
        keys = {"root": world.credentials}
        for name in ("revoked", "limited", "changed", "kept"):
            root.create_user(name, role="operator")
            root.give_access_key(name, "a-long-secret", user=name)
            keys[name] = name, "a-long-secret"
        requests = {}
        for name, key in keys.items():
            user = json.dumps({"name": f"by-{name}", "role": "operator"}).encode()
            s3 = boto(world, key=key, signature_version="s3v4")
            url = s3.generate_presigned_url("put_bucket_policy", {"Bucket": "box", "Policy": ""})
            requests[name] = (
                held(stack, "POST", f"{world.api_url()}/v1/restore", b'{"step": "version"}', ":".join(key)),
                held(stack, "POST", f"{world.api_url()}/v1/users", user, ":".join(key)),
                held(stack, "PUT", url, public),
                held(stack, "PUT", f"{world.api_url()}/v1/buckets/box/policy", setting, ":".join(key)),
                held(stack, "PROPFIND", f"{world.api_url()}/dav/box/file", propfind, ":".join(key)),
            )

        def uptime_s() -> float:
            asked = world.call("GET", "/v1/cluster", headers={"Authorization": "Bearer kept:a-long-secret"})
            return float(asked.json["peer"]["uptime_s"])

        slow_s = uptime_s() + SLOW_BODY_S + 0.01  # the peer's timers are rounded to milliseconds
        root.revoke_access_key("revoked")
        root.change_user("limited", policies=["readonly"])
        root.change_user("changed", policies=["readwrite"])
        root.set_root_key("another", "a-long-secret")
        wait_until(lambda: uptime_s() >= slow_s, "the bodies are late by the peer's clock")
        assert {name: [finish() for finish in both] for name, both in requests.items()} == {
            "root": [403, 403, 403, 403, 401],
            "revoked": [403, 403, 403, 403, 401],
            "limited": [403, 403, 403, 403, 207],
            "changed": [403, 403, 204, 200, 207],
            "kept": [200, 201, 204, 200, 207],
        }
