"""Decodes messages from other peers and passes them to the replica. A bad message is refused before it changes anything."""

import logging
from typing import Any

from atoll.errors import ProtocolError
from peer.base import logs
from peer.base.failures import FAILURES
from peer.replication.env import Reply
from peer.replication.messages import FOUNDING, JOIN, LINEAGES, NAMES, Failed, decode
from peer.replication.record import Record
from peer.replication.replica import Replica

log = logging.getLogger("atoll.peer")


def answer(replica: Replica, sender: str, message: list[Any], reply: Reply[Record]) -> None:
    """Have the replica answer a message. `sender` is "" for a peer without a member id, which may only ask what it needs
    to join. A forbidden or malformed message is answered with FAILED."""
    if not sender and message and message[0] not in (JOIN, FOUNDING, LINEAGES):
        return reply(Failed("AccessDenied", "a peer that is not a member may only ask to join"))
    try:
        record = decode(message)
    except ProtocolError as error:
        FAILURES.refused(sender, error)
        return reply(Failed(error.code, str(error)))
    if logs.PEER.debugs:
        log.debug("%s from %s", NAMES[message[0]], sender or "a stranger")
    return replica.handle(sender, record, reply)
