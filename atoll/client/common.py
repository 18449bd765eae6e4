"""The base of both clients: all operations, and the steps that prepare a transfer."""

from collections.abc import Mapping, Sequence

from atoll.client.fallback import endpoints_of
from atoll.client.methods import cluster, objects
from atoll.client.methods.backups import BackupOperations
from atoll.client.methods.buckets import BucketOperations
from atoll.client.methods.moves import MoveOperations
from atoll.client.methods.operations import Operation
from atoll.client.methods.people import AccountOperations
from atoll.client.methods.policies import PolicyOperations
from atoll.client.methods.providers import ProviderOperations
from atoll.client.protocol.calls import Steps
from atoll.client.transfers.assembly import Assembly


class AllOperations(
    BucketOperations,
    objects.ObjectOperations,
    MoveOperations,
    AccountOperations,
    PolicyOperations,
    ProviderOperations,
    BackupOperations,
    cluster.ClusterOperations,
):
    """What `Client` and `AsyncClient` do in the same way."""

    _find_endpoints = staticmethod(endpoints_of)

    @Operation
    def _owners(
        self, bucket: str, key: str, size: int | None, prefer_owner: bool | None
    ) -> Steps[Sequence[str]]:
        """The addresses of the peers that own a key; none if the lookup is not worth it, or fails."""
        if not self._core.wants_owners(size, prefer_owner):
            return ()
        return (yield from cluster.owners(bucket, key))

    @Operation
    def _prepare_parts(
        self, bucket: str, key: str, kept: Mapping[str, str], conditions: objects.Conditions
    ) -> Steps[Assembly]:
        yield objects.check(bucket, key, conditions)
        return Assembly(bucket, key, kept, conditions, self._core.chunk_bytes)
