"""Adapts a bucket policy from a backup to this cluster, so that it still applies to the same tenants and users.

A policy names its principals (tenants and users) by ARN. It is stored with the id that each name had at that time, so
that a later user of the same name gains nothing. That id is OWNER or OWNER/USER, where OWNER is a hash (`owner_of`) of the
cluster's and the tenant's ids. A restored tenant keeps its tenant id, but gets another OWNER in another cluster.

`rights` holds a bucket's access settings as texts. Three of its entries matter here:

    PRINCIPALS  the JSON of {principal's name: id}
    CLUSTER     only in a backup: the cluster in which these ids are valid
    FORMER      only in a restored bucket: the JSON of [translated PRINCIPALS, original CLUSTER, original PRINCIPALS]
"""

import contextlib
import json
from collections.abc import AsyncGenerator, Mapping

from atoll.errors import NotFound
from peer.identity.access.rules import PRINCIPALS, owner_of
from peer.identity.accounts.tenants import Tenants
from peer.objects.callers import OPERATORS
from peer.replication.replica import Replica
from peer.services.backup.catalog.buckets import CLUSTER, FORMER
from peer.services.backup.catalog.common import without


class PrincipalTranslator:
    def __init__(self, replica: Replica, tenants: Tenants) -> None:
        self._replica = replica
        self._tenants = tenants

    async def translate(self, rights: Mapping[str, str]) -> dict[str, str]:
        """Return the rights from a backup as this cluster must store them."""
        texts, this_cluster = without(rights, CLUSTER), self._replica.epoch.cluster_id
        if PRINCIPALS in texts and (cluster := rights.get(CLUSTER, this_cluster)) != this_cluster:
            former = texts[PRINCIPALS]
            ids = {
                name: await self._local_principal_id(name, id, cluster)
                for name, id in json.loads(former).items()
            }
            texts[PRINCIPALS] = json.dumps(ids)
            # If this cluster continues the backup, it saves the original ids again. So the bucket does not look changed.
            texts[FORMER] = json.dumps([texts[PRINCIPALS], cluster, former])
        return texts

    async def _local_principal_id(self, name: str, id: str, cluster: str) -> str:
        """Find the tenant that had this id in `cluster`. The id of a deleted tenant is kept, and matches nobody."""
        owner, slash, user = id.partition("/")
        async with contextlib.aclosing(self._candidate_tenants(name)) as tenants:
            async for tenant in tenants:
                if owner_of(cluster, tenant) == owner:
                    return owner_of(self._replica.epoch.cluster_id, tenant) + slash + user
        return id

    async def _candidate_tenants(self, principal: str) -> AsyncGenerator[bytes]:
        """Yield the ids of all tenants, the likely ones first."""
        yield OPERATORS
        with contextlib.suppress(NotFound):
            yield (await self._tenants.find(principal.removeprefix("arn:aws:iam::").partition(":")[0])).id
        start: bytes | None = b""
        while start is not None:
            page, start = await self._tenants.page(start)
            for tenant in page:
                yield tenant.id
