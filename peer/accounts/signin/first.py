"""The first operator: whether a cluster still needs one, and its creation when the peers start, which is meant for
containers, where no command is typed."""

from __future__ import annotations

import logging
from typing import Final

from peer.accounts.names import folded
from peer.accounts.principal import ROOT
from peer.accounts.records import NEW, OPERATOR
from peer.accounts.users import NewUser, Users
from peer.base.backoff import Backoff
from peer.errors import AtollError, Conflict, NotFound, Unavailable
from peer.replication.env import Env

RETRY: Final = Backoff(1.0, 60.0)
MAX_PAGES: Final = 5
PAGE_USERS: Final = 20
log = logging.getLogger(__name__)


async def needs_first(users: Users) -> bool:
    """Whether there is no operator, and nobody else who signs in. Strangers cause this read, so it is bounded: a cluster
    with more users is not new."""
    start = b""
    for _ in range(MAX_PAGES):
        page = await users.page(start, PAGE_USERS)
        if any(
            user.state != NEW and (user.role == OPERATOR or user.password or user.sso)
            for user in page.records
        ):
            return False
        if page.next is None:
            return True
        start = page.next
    return False


async def make_first(env: Env, users: Users, name: str, password: str) -> None:
    """Create an operator of this name, unless the cluster has one that is active or disabled. All peers may do so at
    once, and may die at any moment.

    While registers cannot be reached, or another peer is creating the operator, try again without a time limit. Any
    other AtollError is only logged. So is a name that belongs to the root key, or to a user who is no operator.
    """
    for pause_s in RETRY.pauses():
        try:
            return await _make(users, name, password)
        except (Unavailable, Conflict, NotFound) as error:  # a conflict: another peer is making it
            log.info("the first operator is not created yet, trying again: %s", error)
        except AtollError as error:
            return log.error("the first operator %r was not created: %s", name, error)
        await env.sleep(pause_s)
    return None


async def _make(users: Users, name: str, password: str) -> None:
    """Make one attempt of `make_first`. If another peer has begun to create the operator, activate that user instead of
    creating one."""
    start: bytes | None = b""
    while start is not None:
        page = await users.page(start)
        if any(user.role == OPERATOR and user.state != NEW for user in page.records):
            return
        start = page.next
    known = await users.of_login(name)
    if folded(name) == folded(ROOT.name):  # `create` would raise Conflict, which is tried again
        log.error("the first operator was not created: %r is the root key's name; choose another one", name)
    elif known is not None and known.role != OPERATOR:
        log.error("the first operator was not created: %r is a user already; choose another name", known.name)
    elif known is not None and not users.is_stale(known):
        # The peer that created it died before that, or is about to activate it as well.
        await users.activate(known.id)
    else:
        await users.create(NewUser(name, password=password, role=OPERATOR))
        log.info("created the first operator, %r", name)
