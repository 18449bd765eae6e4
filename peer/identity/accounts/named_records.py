"""The base class of policies and groups: records of a tenant to which others refer by name.

SHELF-1  A record that is in use is not deleted. A reference that is added during the deletion dangles, and a dangling
    reference denies everything. So no race widens access.
"""

import re
import shlex
import unicodedata
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import ClassVar, Final, TypeVar

from atoll.errors import Conflict, NotFound, invalid_argument
from peer.identity.accounts.fresh import RecordCache
from peer.identity.accounts.records import Group, Policy, Tenant
from peer.identity.accounts.tables import Table, in_batches
from peer.identity.accounts.tenants import Tenants
from peer.objects.callers import ID_BYTES
from peer.replication.env import Env

MAX_PER_TENANT: Final = 1000
MAX_ATTACHED: Final = 20
"""Policies of one user, group or key, and groups of one user."""
MAX_NAME_BYTES: Final = 128
MAX_USES_SHOWN: Final = 5
MAX_TENANTS_SHOWN: Final = 5
_NAME: Final = re.compile(r"\w([\w +=.@:-]*[\w+=.@:-])?")

R = TypeVar("R", Policy, Group)


def name_key(tenant: bytes, name: str) -> bytes:
    """The id is padded, because the operators' tenant has the empty id, which would be a prefix of all rows."""
    return tenant.ljust(ID_BYTES, b"\0") + name.encode()


class NamedRecords[R: (Policy, Group)](ABC):
    noun: ClassVar[str]
    plural: ClassVar[str]

    def __init__(self, env: Env, table: Table[R], tenants: Tenants) -> None:
        self._env = env
        self._table: Table[R] = table
        self._tenants = tenants
        self.fresh: RecordCache[R] = RecordCache(env, table.get)

    @classmethod
    def check_name(cls, name: str) -> str:
        """Validate a name, and return it in NFC. Names are case-sensitive."""
        name = unicodedata.normalize("NFC", name)
        if not _NAME.fullmatch(name) or len(name.encode()) > MAX_NAME_BYTES:
            raise invalid_argument(
                f"{name[:80]!r} cannot be the name of a {cls.noun}: use up to {MAX_NAME_BYTES} bytes of letters, digits and"
                " _ + = . @ : - with blanks between them, and begin with a letter or a digit"
            )
        return name

    async def get(self, tenant: bytes, name: str) -> R:
        """Raises NotFound."""
        record = await self._table.get(name_key(tenant, self.check_name(name)))
        if record is None:
            known = await self._tenants.get(tenant)
            owner = known.name if known else ""
            raise NotFound(
                f"tenant {owner!r} has no {self.noun} {name!r};"
                f" `atoll {self.noun} list --tenant {shlex.quote(owner)}` shows all",
                code=f"NoSuch{self.noun.title()}",
            )
        return record

    async def has(self, tenant: bytes, name: str) -> bool:
        return await self._table.get(name_key(tenant, self.check_name(name))) is not None

    async def refuse_ambiguous(self, own: Tenant, name: str) -> None:
        """For an operator who has named no tenant: raise Invalid if another tenant has a record of this name.

        It does not matter whether `own` has one, too. A change of that would look like a success, and leave the users of
        the other tenant with their rights. This reads the records of all tenants, since a limit would miss the mistake.
        """
        name = unicodedata.normalize("NFC", name)
        others: list[str] = []
        async for record in self._table.each():
            is_twin = record.name == name and record.tenant != own.id
            if is_twin and (tenant := await self._tenants.get(record.tenant)):
                others.append(tenant.name)
                if len(others) > MAX_TENANTS_SHOWN:
                    break
        if others:
            shown = ", ".join(sorted(others[:MAX_TENANTS_SHOWN]))
            more = " and more" if len(others) > MAX_TENANTS_SHOWN else ""
            raise invalid_argument(
                f"there is a {self.noun} {name!r} in tenant {shown}{more}; name the tenant that you mean, as in"
                f" --tenant {shlex.quote(others[0])}, or --tenant {shlex.quote(own.name)} for your own"
            )

    async def of(self, tenant: bytes) -> list[R]:
        """A tenant's records, ordered by name."""
        return await self._table.all(name_key(tenant, ""), 2 * MAX_PER_TENANT)

    async def checked(self, tenant: bytes | None, names: Sequence[str]) -> tuple[str, ...]:
        """Return the names sorted and deduplicated; NotFound unless all exist. `tenant` is None if not yet created."""
        unique = sorted({self.check_name(name) for name in names})
        if len(unique) > MAX_ATTACHED:
            raise invalid_argument(f"name at most {MAX_ATTACHED} {self.plural}")
        stored = [name for name in unique if not self._is_built_in(name)]
        if stored and tenant is None:
            raise NotFound(
                f"a user with a new tenant of its own has no {self.noun} {stored[0]!r}; name the tenant that has it",
                code=f"NoSuch{self.noun.title()}",
            )
        await in_batches(partial(self.get, tenant or b""), stored)
        return tuple(unique)

    async def delete(self, tenant: bytes, name: str) -> None:
        """Raises Conflict, listing the uses, if the record is in use (SHELF-1)."""
        name = (await self.get(tenant, name)).name
        uses: list[str] = []
        async for use in self._uses(tenant, name):
            uses.append(use if len(uses) < MAX_USES_SHOWN else "more")
            if len(uses) > MAX_USES_SHOWN:
                break
        if uses:
            raise Conflict(
                f"{self.noun} {name!r} is in use by {', '.join(uses)}; take it away there first",
                code=f"{self.noun.title()}InUse",
                status=409,
            )
        try:
            await self._table.delete(name_key(tenant, name))
        finally:
            self.fresh.forget(name_key(tenant, name))

    async def clear(self, tenant: bytes) -> None:
        for record in await self.of(tenant):
            await self._table.delete(name_key(tenant, record.name))

    async def _put(self, new: R, change: Callable[[R], R]) -> R:
        row = name_key(new.tenant, new.name)
        before = await self._table.get(row)
        if before is None and len(await self.of(new.tenant)) >= MAX_PER_TENANT:
            raise Conflict(
                f"a tenant has at most {MAX_PER_TENANT} {self.plural}; delete one", code="TooMany", status=409
            )
        try:
            stored = await self._table.change(row, lambda old: new if old is None else change(old))
        finally:
            self.fresh.forget(row)
        try:
            await self._tenants.check_open(new.tenant)  # TENANT-1
        except NotFound:
            if before is None:
                await self._table.delete(row)
            raise
        return stored or new

    def _is_built_in(self, name: str) -> bool:
        return False

    @abstractmethod
    def _uses(self, tenant: bytes, name: str) -> AsyncIterator[str]:
        """Yield a description of each reference to the record, for the error message."""
