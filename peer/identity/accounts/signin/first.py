"""Detects whether a cluster needs its first operator, and creates one at startup for unattended setups (containers)."""

import logging
from typing import Final

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Conflict, NotFound, Unavailable
from peer.identity.accounts.names import folded
from peer.identity.accounts.principal import ROOT
from peer.identity.accounts.records import NEW, OPERATOR
from peer.identity.accounts.users import NewUser, Users
from peer.replication.env import Env

RETRY: Final = Backoff(1.0, 60.0)
MAX_PAGES: Final = 5
PAGE_SIZE: Final = 20
log = logging.getLogger("peer.accounts.signin.first")


async def needs_first_operator(users: Users) -> bool:
    """Whether there is no operator, and nobody else who can sign in. Anonymous requests cause this read, so it is
    bounded: a cluster with more users is not new."""
    start = b""
    for _ in range(MAX_PAGES):
        page = await users.page(start, PAGE_SIZE)
        if any(
            user.state != NEW and (user.role == OPERATOR or user.password or user.sso)
            for user in page.records
        ):
            return False
        if page.next is None:
            return True
        start = page.next
    return False


async def create_first_operator(env: Env, users: Users, name: str, password: str) -> None:
    """Create an operator unless the cluster has one. All peers may do so at once, and may die at any moment. Retries
    transient errors and conflicts without a time limit, and only logs other errors."""
    for pause_s in RETRY.pauses():
        try:
            return await _try_create(users, name, password)
        except (Unavailable, Conflict, NotFound) as error:  # a conflict: another peer is making it
            log.info("the first operator is not created yet, trying again: %s", error)
        except AtollError as error:
            return log.error("the first operator %r was not created: %s", name, error)
        await env.sleep(pause_s)
    return None


async def _try_create(users: Users, name: str, password: str) -> None:
    start: bytes | None = b""
    while start is not None:
        page = await users.page(start)
        if any(user.role == OPERATOR and user.state != NEW for user in page.records):
            return
        start = page.next
    holder = await users.of_login(name)
    if folded(name) == folded(ROOT.name):  # `create` would raise Conflict, which is tried again
        log.error("the first operator was not created: %r is the root key's name; choose another one", name)
    elif holder is not None and holder.role != OPERATOR:
        log.error(
            "the first operator was not created: %r is a user already; choose another name", holder.name
        )
    elif holder is not None and not users.is_stale(holder):
        # The peer that created the user died before activating it, or is about to activate it as well.
        await users.activate(holder.id)
    else:
        await users.create(NewUser(name, password=password, role=OPERATOR, reuse_name=True))
        log.info("created the first operator, %r", name)
