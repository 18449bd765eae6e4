"""Mistakes that mypy must find. `make types` checks this file, and fails if one of its `ignore` comments is unused."""

from peer.objects import fields
from peer.objects.heads import Head
from peer.replication import messages
from peer.replication.quorum import ask
from peer.replication.replica import Replica


async def read_a_reply(replica: Replica) -> list[bytes]:
    reply = await ask(replica.env, replica.send, "peer", messages.Ballot(0, b"key", -1), 1.0)
    return [
        reply.ballot,
        reply.value,  # type: ignore[attr-defined]  # a field of another reply
        reply[1],  # type: ignore[list-item]
        reply.ballot + 1,  # type: ignore[operator]
    ]


def answer_a_request(replica: Replica) -> None:
    def on_read(request: messages.Read, reply: messages.Reply[messages.BallotOk]) -> None:
        reply(messages.BallotOk(b"ballot"))
        reply(messages.BallotOk(7))  # type: ignore[arg-type]
        reply((messages.OK, b"ballot"))  # type: ignore[arg-type]

    replica.serve(messages.Read, on_read)  # type: ignore[arg-type]  # its reply is that of another request


def read_a_head(head: Head) -> list[str | None]:
    return [
        fields.CLASS.of(head.more),
        fields.USER.of(head.more),  # type: ignore[list-item]
        fields.MISSING.of(head.more),  # type: ignore[attr-defined]
        (head.more or {}).get("missing"),  # type: ignore[call-overload]
    ]


def write_a_head(head: Head) -> None:
    head._replace(more=fields.CLASS.into(head.more, "GLACIER"))
    head._replace(more=fields.CLASS.into(head.more, 7))  # type: ignore[arg-type]
    head._replace(more={"missing": 1})  # type: ignore[dict-item]
