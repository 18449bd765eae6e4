"""A user who was deleted by mistake, and is created again."""

import json

from tests.support.backup.drills import succeed
from tests.support.cluster.world import ClusterWorld


def test_the_command_names_her_earlier_tenants_and_its_advice_works(
    cluster: ClusterWorld, bucket: str
) -> None:
    name, tenants = f"ann-{bucket}"[-20:].lstrip("-"), []
    with cluster.client() as client:
        client.create_user(other := f"{name}-beef")
        client.create_bucket(f"{bucket}-other", tenant=other)
        for number in range(2):
            user = client.create_user(name, reuse_name=True)
            assert bool(user.warning) == bool(number)
            tenants.append(user.tenant)
            client.create_bucket(f"{bucket}-{number}", tenant=user.tenant)
            client.delete_user(name)
        created = cluster.call("POST", "/v1/users", json.dumps({"name": name, "reuse_name": True}).encode())
        assert created.json["earlier_tenant"] == tenants[1]
        client.delete_user(name)
        printed = succeed(cluster, "user", "create", name, "--no-password", "--yes")
        assert f"earlier tenant {tenants[1]} or {tenants[0]}." in printed
        succeed(cluster, *printed.split("`")[1].split()[1:])
        assert client.user(name).tenant == tenants[1]
