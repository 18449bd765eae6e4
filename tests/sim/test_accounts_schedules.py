"""Accounts under random schedules: clients work through all peers while messages are lost or late and peers die."""

import asyncio
import base64
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import pytest

from atoll.errors import AtollError
from peer.identity.accounts.fresh import TTL_S
from peer.identity.accounts.networks import Origin
from peer.identity.accounts.records import ACTIVE, DISABLED, NEW, User
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.users import NEW_FOR_S, SLACK_S, NewUser
from tests.support.accounts.world import accounts_of
from tests.support.effort import only
from tests.support.replication.world import Peer, SimPeers, simulate
from tools.lab.sim.machine.network import Weather

SEEDS = 16
CLIENTS = 4
OPERATIONS = 25
NAMES = ("ann", "bob", "eve")
EMAILS = ("a@example.org", "b@example.org", "c@example.org")
ROUGH = Weather(loss=0.02, duplicate=0.02, straggle=0.1, straggle_s=1.0)


@dataclass
class Credential:
    """An access key or a session that a client got. `void_s`: when an answer first confirmed that it is void; None while it
    is valid."""

    user: bytes
    id: bytes
    header: str
    void_s: float | None = None


class Clients:
    """The random operations of one run's clients, and the users and credentials that they know."""

    def __init__(self, world: SimPeers, seed: int) -> None:
        self.world = world
        self.rng = random.Random(f"accounts {seed}")
        self.accounts = {peer.id: accounts_of(peer) for peer in world.peers}
        self.users: list[bytes] = []
        self.sessions: list[Credential] = []
        self.keys: list[Credential] = []
        self.served = 0

    async def ask[T](self, work: Callable[[Accounts], Awaitable[T]], peer: Peer | None = None) -> T | None:
        """Run `work` on a peer, a random one by default. Return None if it failed or the peer died."""
        peer = peer or self.rng.choice(self.world.peers)

        async def run() -> T:
            return await work(self.accounts[peer.id])

        task = peer.env.spawn(run(), "client")
        await asyncio.wait([task])
        if task.cancelled() or isinstance(task.exception(), AtollError):
            return None
        return task.result()

    async def run(self) -> None:
        for _ in range(OPERATIONS):
            await asyncio.sleep(self.rng.random())
            await self.rng.choice(
                (self.create, self.create, self.change_email, self.change_email, self.delete, self.switch, self.sign_in,
                 self.make_key, self.use, self.use, self.use, self.use, self.revoke, self.change_password)
            )()  # fmt: skip

    # --- operations

    async def create(self) -> None:
        new = NewUser(
            self.rng.choice(NAMES), self.rng.choice(("", *EMAILS)), password="correct horse", reuse_name=True
        )
        user = await self.ask(lambda one: one.users.create(new))
        if user is not None:
            self.users.append(user.id)

    async def any_user(self) -> User | None:
        if not self.users:
            return None
        id = self.rng.choice(self.users)
        return await self.ask(lambda one: one.users.get(id))

    async def change_email(self) -> None:
        user, email = await self.any_user(), self.rng.choice(("", *EMAILS))
        if user is not None:
            await self.ask(lambda one: one.users.set_email(user, email))

    async def delete(self) -> None:
        user = await self.any_user()
        if user is not None:
            await self.end(self.of(user.id, self.sessions + self.keys), lambda one: one.users.delete(user))

    async def switch(self) -> None:
        """Disable a user, then enable the user again."""
        user = await self.any_user()
        if user is not None:
            await self.end(
                self.of(user.id, self.sessions), lambda one: one.users.set_state(user.id, DISABLED)
            )
            await self.ask(lambda one: one.users.set_state(user.id, ACTIVE))

    async def sign_in(self) -> None:
        user = await self.any_user()
        begun = None if user is None else await self.ask(lambda one: one.signin.admit(user, Origin()))
        if begun is not None:
            self.sessions.append(Credential(begun.session.user, begun.session.id, f"Bearer {begun.token}"))

    async def make_key(self) -> None:
        user = await self.any_user()
        issued = None if user is None else await self.ask(lambda one: one.keys.create(user.id))
        if issued is not None:
            self.keys.append(
                Credential(issued.key.user, issued.key.number, f"Bearer {issued.key.id}:{issued.secret}")
            )

    async def use(self) -> None:
        """Send a request with a random credential. It must be refused if the credential was void TTL_S before."""
        if self.sessions + self.keys:
            one = self.rng.choice(self.sessions[-4:] + self.keys[-4:])
            began_s, void_s = self.world.now, one.void_s
            if await self.ask(lambda accounts: accounts.credentials.check(one.header)) is not None:
                self.served += 1
                assert void_s is None or began_s < void_s + TTL_S, (one, began_s)

    async def revoke(self) -> None:
        """End one session, or revoke a key."""
        if self.sessions + self.keys:
            one = self.rng.choice(self.sessions + self.keys)
            row = one.user + one.id
            if one in self.sessions:
                await self.end([one], lambda accounts: accounts.sessions.end(one.user, one.id))
            else:
                access_key = base64.b32encode(row).decode().rstrip("=")
                await self.end([one], lambda accounts: accounts.keys.revoke(access_key))

    async def change_password(self) -> None:
        """Change a password through a session, which stays valid unless it had ended before."""
        if self.sessions:
            mine, password = self.rng.choice(self.sessions), f"correct horse {self.rng.random()}"

            async def change(one: Accounts) -> None:
                changed = await one.users.set_password(await one.users.get(mine.user), password)
                await one.sessions.keep(mine.user, mine.id, changed.generation)

            others = [one for one in self.of(mine.user, self.sessions) if one is not mine]
            await self.end(others, change)

    def of(self, user: bytes, credentials: list[Credential]) -> list[Credential]:
        return [one for one in credentials if one.user == user]

    async def end(self, known: list[Credential], work: Callable[[Accounts], Awaitable[object]]) -> None:
        """Run `work`, which makes the `known` credentials void, and note the time if it succeeds."""

        async def done(one: Accounts) -> bool:
            await work(one)
            return True

        if await self.ask(done):
            for one in known:
                one.void_s = self.world.now if one.void_s is None else one.void_s

    # --- faults, and the end

    async def crash_peers(self) -> None:
        """Crash and restart one random peer after another, until cancelled."""
        while True:
            await asyncio.sleep(8 * self.rng.random())
            peer = self.rng.choice(self.world.peers)
            peer.crash()
            await asyncio.sleep(3 * self.rng.random())
            peer.open()
            self.accounts[peer.id] = accounts_of(peer)
            await peer.start()

    async def check_names(self) -> None:
        """Check that each name and address belongs to at most one user, by which lookups find it, and that all others are
        free a day later."""
        here = self.accounts[self.world.peers[0].id]
        users = [user for user in (await here.users.page()).records if user.state != NEW]
        logins = [login for user in users for login in (user.name, user.email) if login]
        assert len(logins) == len(set(logins)), users
        for user in users:
            for login in filter(None, (user.name, user.email)):
                assert await here.users.find(login) == user
            tenant = await here.tenants.get(user.tenant)
            assert tenant is not None and await here.tenants.find(tenant.name) == tenant
        for peer in self.world.peers:
            peer.env.skew_s += NEW_FOR_S + SLACK_S + 60
        for login in sorted({*NAMES, *EMAILS} - set(logins)):
            name, email = (f"new {login[0]}", login) if "@" in login else (login, "")
            await here.users.create(NewUser(name, email, reuse_name=True))


@pytest.mark.parametrize("seed", only(range(4), range(4, SEEDS)))
def test_names_stay_unique_and_revocations_hold_under_random_faults(seed: int) -> None:
    """Goal (USER-1 to USER-3, FRESH-1, NAME-1, NAME-2): users are created, deleted, disabled and given other addresses
    through all peers at once, while messages are lost and peers die. A name or address has at most one owner and does not
    stay reserved for ever. Every revoked credential is refused TTL_S later."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        clients = Clients(world, seed)
        world.network.rng, world.network.weather = clients.rng, ROUGH
        crashes = asyncio.create_task(clients.crash_peers())
        await asyncio.gather(*(clients.run() for _ in range(CLIENTS)))
        crashes.cancel()
        world.network.heal()
        for peer in peers:
            if peer.env.dead:
                peer.open()
                clients.accounts[peer.id] = accounts_of(peer)
            await peer.start()
        await asyncio.sleep(10.0)
        await clients.check_names()

    simulate(scenario)
