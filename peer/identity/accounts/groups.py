"""Groups: users of one tenant who share policies. A user's record names its groups."""

from collections.abc import AsyncIterator

from peer.identity.accounts.named_records import NamedRecords
from peer.identity.accounts.records import Group, User
from peer.identity.accounts.tables import Tables
from peer.identity.accounts.tenants import Tenants
from peer.replication.env import Env


class Groups(NamedRecords[Group]):
    noun, plural = "group", "groups"

    def __init__(self, env: Env, tables: Tables, tenants: Tenants) -> None:
        super().__init__(env, tables.groups, tenants)
        self._users = tables.users

    async def set(self, tenant: bytes, name: str, policies: tuple[str, ...]) -> Group:
        """Create or change a group, with names from `Policies.checked`."""
        new = Group(tenant, self.check_name(name), policies, self._env.wall_us())
        return await self._put(new, lambda current: current._replace(policies=policies))

    async def users(self, tenant: bytes) -> AsyncIterator[User]:
        """The users of a tenant. This scans those of all tenants."""
        async for user in self._users.each():
            if user.tenant == tenant:
                yield user

    async def _uses(self, tenant: bytes, name: str) -> AsyncIterator[str]:
        async for user in self.users(tenant):
            if name in user.groups:
                yield f"user {user.name!r}"
