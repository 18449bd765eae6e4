"""Collects what decides who can read the source of a restore, and who will be able to read its destination.

The caller compares source and destination, to warn the user before a restore exposes files to more people.
"""

from peer.identity.access.places import Place
from peer.identity.accounts.tenants import Tenants
from peer.objects.callers import OPERATORS
from peer.objects.names import check_bucket_name
from peer.objects.store import Objects
from peer.replication.replica import Replica
from peer.services.backup.catalog.common import CatalogState
from peer.services.backup.restore.desired_bucket import DesiredBucket, decode_saved_bucket, desired_bucket
from peer.services.backup.restore.destination import check_destination, check_tenant, find_bucket
from peer.services.backup.restore.principals import PrincipalTranslator
from peer.services.backup.restore.readers import AccessView


class AccessViews:
    def __init__(self, replica: Replica, objects: Objects, tenants: Tenants) -> None:
        self._replica = replica
        self._objects = objects
        self._tenants = tenants
        self._principals = PrincipalTranslator(replica, tenants)

    async def collect(
        self, name: str, state: CatalogState, *, source_key: str, destination_key: str, into: str, tenant: str
    ) -> tuple[list[AccessView], AccessView]:
        """Return the views of the source and the view of the destination. Raise if the latter must not get the objects.

        The two keys are "" for a whole bucket, and end in "/" for a folder."""
        is_folder = not source_key or source_key.endswith("/")
        source = Place(bucket=name, name=source_key, is_folder=is_folder)
        destination = Place(bucket=into or name, name=destination_key, is_folder=is_folder)
        check_bucket_name(destination.bucket)
        bucket = await find_bucket(self._objects, destination.bucket)
        if not state:
            # The backup has lost the bucket's configuration, so nobody knows whose files these are. Unless the user names a
            # tenant, only a bucket of the operators may receive them.
            current = await self._current_view(destination)
            assert current.bucket is not None
            await check_tenant(self._tenants, current.bucket, tenant, is_expected=current.tenant == OPERATORS)
            return [AccessView(source, tenant=None, rights={})], current
        saved = decode_saved_bucket(name, state)
        # The saved bucket, adapted to the destination's name and tenant.
        desired = await desired_bucket(self._replica, self._tenants, name, state, into=into, tenant=tenant)
        sources = await self._source_views(source, saved)
        if bucket is not None:
            await check_destination(self._tenants, bucket, desired, saved_name=name, named_tenant=tenant)
            if not desired.is_being_restored_in(bucket):  # an ordinary bucket, which keeps its own rights
                return sources, await self._current_view(destination)
        # The restore will create the destination or has created it, and will give it the rights from the backup.
        rights = {} if bucket is None else dict((await self._current_view(destination)).rights)
        rights |= await self._principals.translate(desired.rights)
        return sources, AccessView(destination, (bucket or desired.record).tenant, rights, bucket)

    async def _source_views(self, source: Place, saved: DesiredBucket) -> list[AccessView]:
        """Return the source as it was saved and, if that bucket still exists, also as it is now."""
        as_saved = AccessView(source, saved.record.tenant, await self._principals.translate(saved.rights))
        original = await find_bucket(self._objects, source.bucket)
        if original is None or original.created_us != saved.record.created_us:  # deleted, or only a namesake
            return [as_saved]
        if saved.is_being_restored_in(original):
            # An unfinished restore has created it again. It will get the saved rights, and may already have links.
            return [as_saved, as_saved._replace(bucket=original)]
        return [as_saved, await self._current_view(source)]

    async def _current_view(self, place: Place) -> AccessView:
        """Read the bucket's record and rights, bypassing the cache. Raise NotFound if it does not exist."""
        bucket, rights = await self._objects.rights.judging(place.bucket)
        return AccessView(place, bucket.tenant, rights, bucket)
