"""NAMES-2 for a bucket's policy that comes from a backup."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from peer.bucketsettings.policies import BucketPolicy
from peer.bucketsettings.table import POLICY
from peer.errors import AtollError, NotFound
from ring.levels import TLS_VERSION_LEVEL
from tests.support.backup.catalog_world import CatalogPeer, States, in_cluster


def test_no_bucket_is_restored_until_all_peers_obey_its_policy(monkeypatch: pytest.MonkeyPatch) -> None:
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::box/*"}
    policy = BucketPolicy(
        json.dumps({"Statement": deny | {"Condition": {"NumericLessThan": {"s3:TlsVersion": 1.3}}}})
    )

    async def save(it: CatalogPeer) -> States:
        await it.objects.buckets.create("box")
        await it.set("box", POLICY, policy)
        return await it.states()

    async def restore(it: CatalogPeer) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(
                type(it.replica), "epoch", replace(it.replica.epoch, format_level=TLS_VERSION_LEVEL - 1)
            )
            with pytest.raises(AtollError, match="ring upgrade"):
                await it.restore(states)
        with pytest.raises(NotFound):
            await it.objects.buckets.find("box")
        await it.restore(states)
        assert await POLICY.read(it.objects, "box") == policy

    states = in_cluster(1, save)
    in_cluster(2, restore)
