"""The background workers of all peers: their state, and commands that pause, resume, start or throttle them.

A command goes to every peer, or to one. Pauses and limits are stored durably. The answer names the peers that did not reply:
perhaps nothing has changed there. It also names the peers that could not execute the command, each with its error.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import cast

from peer.errors import AtollError, NotFound, Unavailable
from peer.jobs.workers import Workers
from peer.replication import messages
from peer.replication.env import Reply, answer_later
from peer.replication.healing.ratelimit import RateLimit, is_too_old
from peer.replication.messages import Failed, Items
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from peer.reports import records
from peer.reports.report import Report, WorkerReport
from peer.status.cluster import ClusterView
from peer.status.members import in_order
from peer.status.verdict.work import judged
from ring.members import Member

COMMAND_S = 5.0
VERBS = ("pause", "resume", "start", "throttle")
ALL = "all"


class WorkersView:
    """Answers /v1/cluster/workers, and executes commands that other peers forward."""

    def __init__(self, replica: Replica, workers: Workers, peers: ClusterView, rate_limit: RateLimit) -> None:
        """Register with `replica` as the handler of WORKERS messages. `workers` are this peer's own."""
        self._replica = replica
        self._workers = workers
        self._peers = peers
        self._rate_limit = rate_limit
        replica.serve(messages.Workers, self._on_command, votes=False)

    async def list_workers(self) -> records.Workers:
        """The workers of the members that answer. Only living members are asked, and their answers may be a second old."""
        return self.list_from_reports(await self._peers.poll_reports())

    def list_from_reports(self, infos: Mapping[str, Report]) -> records.Workers:
        """The workers of the members in `infos`, which has their reports by id. No peer is asked."""
        workers: list[records.Worker] = []
        for member in self._members():
            if member.id in infos:
                workers += self._shown(member, infos[member.id].get("healing", {}).get("workers", []))
        failed: list[records.Failure] = [
            {"node": one.name, "message": "it did not answer"}
            for one in self._members()
            if one.id not in infos
        ]
        answer = judged({"workers": workers, "failed": failed})
        if limit := self._replica.throttle.bandwidth.bytes_per_s:
            obeyed = {member: info.get("healing", {}).get("bytes_per_s") for member, info in infos.items()}
            unlimited = [one.name for one in self._members() if obeyed.get(one.id, limit) != limit]
            answer.update({"bytes_per_s": limit, "unlimited": unlimited})
        return answer

    async def limit_bandwidth(self, bytes_per_s: int) -> records.Workers:
        """Set the cluster's limit between machines; 0 lifts it. `failed` names the members that do not obey yet."""
        members = self._members()
        poll = await self._rate_limit.set(bytes_per_s, [member.id for member in members])
        why = {member: "it did not answer, and learns the limit when it is back" for member, _ in poll.silent}
        for refuser, reply in poll.refusals:
            if not is_too_old(reply):
                why[refuser] = reply.text if isinstance(reply, Failed) else "it refused the command"
            elif bytes_per_s:
                why[refuser] = "it is too old to obey the limit; upgrade it"
        failed: list[records.Failure] = [
            {"node": one.name, "message": why[one.id]} for one in members if one.id in why
        ]
        if not poll.oks:
            raise Unavailable(f"no peer has stored the limit ({poll.summary()}); try again")
        answer = judged({"workers": [], "failed": failed})
        if bytes_per_s:
            answer["bytes_per_s"] = bytes_per_s
        return answer

    async def command(self, verb: str, worker: str, node: str | None, value: float) -> records.Workers:
        """Send a command (VERBS) for one worker, or for ALL, to one node, or to all members if `node` is None. `value`
        is for `throttle`: items a second, 0 for no limit.

        Returns `workers`, those concerned in their new state, and `failed`, the members that did not answer within
        COMMAND_S or could not execute it. Raises NotFound for an unknown verb, worker or node, and Unavailable if
        `node` is this peer and it has left the ring.
        """
        if verb not in VERBS:
            raise NotFound(
                f"no command {verb[:80]!r} for workers; there are {', '.join(VERBS)}", code="NoSuchPath"
            )
        names = list(self._workers.known) if worker == ALL else [worker]
        if not set(names) <= set(self._workers.known):
            known = ", ".join(self._workers.known)
            raise NotFound(f"there is no worker {worker[:80]!r}; there are {known}", code="NoSuchWorker")
        members = [self._peers.find(node)] if node is not None else self._members()
        message = messages.Workers(0, verb, names, value)
        ids = [member.id for member in members]
        poll = Poll(self._replica.env, self._replica.send, message, ids, COMMAND_S)
        await poll.run()
        told = {member: reply.items for member, reply in poll.oks}
        workers = [
            one for member in members if member.id in told for one in self._shown(member, told[member.id])
        ]
        why = dict.fromkeys(ids, "it did not answer; perhaps nothing has changed there")
        for refuser, reply in poll.refusals:
            why[refuser] = reply.text if isinstance(reply, Failed) else "it refused the command"
        failed: list[records.Failure] = [
            {"node": one.name, "message": why[one.id]} for one in members if one.id not in told
        ]
        return judged({"workers": workers, "failed": failed})

    def _members(self) -> list[Member]:
        """The members of the present epoch, dead ones included, in the order in which they are shown."""
        return in_order(self._replica.epoch.members)

    @staticmethod
    def _shown(member: Member, statuses: Sequence[WorkerReport]) -> list[records.Worker]:
        """The workers of one member in the JSON of the API."""
        node = {"id": member.id, "name": member.name}
        return [
            cast(
                records.Worker,
                {"worker": status["name"], "node": node} | {k: v for k, v in status.items() if k != "name"},
            )
            for status in statuses
        ]

    def _on_command(self, message: messages.Workers, reply: Reply[Items[WorkerReport]]) -> None:
        answer_later(self._replica.env, partial(self._execute, message), reply, "a command to workers")

    async def _execute(self, message: messages.Workers, reply: Reply[Items[WorkerReport]]) -> None:
        """An unknown verb counts as `start`."""
        verb, names = message.verb, list(message.workers)
        try:
            if verb == "pause":
                await self._workers.pause(names)
            elif verb == "resume":
                await self._workers.resume(names)
            elif verb == "throttle":
                await self._workers.limit(names, message.value)
            else:
                self._workers.start(names)
        except AtollError as error:
            return reply(Failed(error.code, str(error)))
        return reply(Items([status.to_map() for status in self._workers.statuses() if status.name in names]))
