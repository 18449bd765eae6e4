"""Lists the background workers (repair, scrub and so on) of all peers, and pauses, resumes, starts or throttles them.

A command goes to every peer, or to one. Pauses and limits are stored durably. The answer names the peers that failed, each
with its error, and those that did not reply, where the command may or may not have taken effect.
"""

import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import cast

from atoll.errors import AtollError, NotFound, Unavailable
from peer.base.jobs.workers import Workers
from peer.base.reports import records
from peer.base.reports.report import Report, WorkerReport
from peer.base.reports.work import kind_of, standing_of
from peer.health.status.cluster import ClusterView
from peer.health.status.members import in_order
from peer.replication import messages
from peer.replication.env import Reply, answer_later
from peer.replication.healing.ratelimit import RateLimit
from peer.replication.messages import Failed, Items
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from ring.members import Member

COMMAND_DEADLINE_S = 5.0
VERBS = ("pause", "resume", "start", "throttle")
ALL = "all"
MEMBER_ID = re.compile(r"\b[0-9a-f]{16}\b")


def with_names(error: str, members: Sequence[Member]) -> str:
    """Replace the members' ids in an error by their names, which the layers below do not use."""
    names = {member.id: member.name for member in members} if error else {}
    return MEMBER_ID.sub(lambda match: names.get(match[0], match[0]), error)


class WorkersView:
    """Answers /v1/cluster/workers, and executes commands that other peers forward."""

    def __init__(
        self, replica: Replica, workers: Workers, cluster: ClusterView, rate_limit: RateLimit
    ) -> None:
        """`workers` are this peer's own."""
        self._replica = replica
        self._workers = workers
        self._cluster = cluster
        self._rate_limit = rate_limit
        replica.serve(messages.Workers, self._on_command, votes=False)

    async def list_workers(self) -> records.Workers:
        """Only living members are asked, and their answers may be a second old."""
        return self.list_from_reports(await self._cluster.poll_reports())

    def list_from_reports(self, infos: Mapping[str, Report]) -> records.Workers:
        workers: list[records.Worker] = []
        for member in self._members():
            if member.id in infos:
                workers += self._to_records(member, infos[member.id].get("healing", {}).get("workers", []))
        failed: list[records.Failure] = [
            {"node": member.name, "message": "it did not answer"}
            for member in self._members()
            if member.id not in infos
        ]
        answer = with_states(workers, failed)
        if limit := self._replica.throttle.bandwidth.bytes_per_s:
            limits = {member: info.get("healing", {}).get("bytes_per_s") for member, info in infos.items()}
            unlimited = [member.name for member in self._members() if limits.get(member.id, limit) != limit]
            answer.update({"bytes_per_s": limit, "unlimited": unlimited})
        return answer

    async def limit_bandwidth(self, bytes_per_s: int) -> records.Workers:
        """Limit background traffic between machines; 0 lifts the limit. `failed` lists the members that lack it so far."""
        members = self._members()
        poll = await self._rate_limit.set(bytes_per_s, [member.id for member in members])
        problems = {
            member: "it did not answer, and learns the limit when it is back" for member, _ in poll.silent
        }
        for refuser, reply in poll.refusals:
            problems[refuser] = reply.text if isinstance(reply, Failed) else "it refused the command"
        failed: list[records.Failure] = [
            {"node": member.name, "message": problems[member.id]}
            for member in members
            if member.id in problems
        ]
        if not poll.oks:
            raise Unavailable(f"no peer has stored the limit ({poll.summary()}); try again")
        answer = with_states([], failed)
        if bytes_per_s:
            answer["bytes_per_s"] = bytes_per_s
        return answer

    async def command(self, verb: str, worker: str, node: str | None, value: float) -> records.Workers:
        """Send one of VERBS for a worker, or for ALL, to one node, or to all members if `node` is None.

        `value` is for "throttle": items per second, 0 for no limit. The answer has the affected workers in their new
        state. Raises NotFound for an unknown verb, worker or node.
        """
        if verb not in VERBS:
            raise NotFound(
                f"no command {verb[:80]!r} for workers; there are {', '.join(VERBS)}", code="NoSuchPath"
            )
        names = [worker] if worker in self._workers.known else await self._names_on_any_peer(worker)
        members = [self._cluster.find(node)] if node is not None else self._members()
        message = messages.Workers(0, verb, names, value)
        ids = [member.id for member in members]
        poll = Poll(self._replica.env, self._replica.send, message, ids, COMMAND_DEADLINE_S)
        await poll.run()
        replies = {member: reply.items for member, reply in poll.oks}
        workers = [
            entry
            for member in members
            if member.id in replies
            for entry in self._to_records(member, replies[member.id])
        ]
        problems = dict.fromkeys(ids, "it did not answer; perhaps nothing has changed there")
        for refuser, reply in poll.refusals:
            problems[refuser] = reply.text if isinstance(reply, Failed) else "it refused the command"
        failed: list[records.Failure] = [
            {"node": member.name, "message": problems[member.id]}
            for member in members
            if member.id not in replies
        ]
        return with_states(workers, failed)

    async def _names_on_any_peer(self, worker: str) -> list[str]:
        """The workers that a name or ALL stands for. Some run only on some peers, such as `adoption` and `compaction`."""
        known = dict.fromkeys(self._workers.known)
        for report in (await self._cluster.poll_reports()).values():
            known |= dict.fromkeys(status["name"] for status in report.get("healing", {}).get("workers", ()))
        if worker != ALL and worker not in known:
            raise NotFound(
                f"there is no worker {worker[:80]!r}; there are {', '.join(known)}", code="NoSuchWorker"
            )
        return list(known) if worker == ALL else [worker]

    def _members(self) -> list[Member]:
        return in_order(self._replica.epoch.members)

    def _to_records(self, member: Member, statuses: Sequence[WorkerReport]) -> list[records.Worker]:
        node = {"id": member.id, "name": member.name}
        return [
            cast(
                records.Worker,
                {"worker": status["name"], "node": node}
                | {k: v for k, v in status.items() if k != "name"}
                | {"last_error": with_names(status.get("last_error", ""), self._replica.epoch.members)},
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


def with_states(reported: Sequence[records.Worker], failed: list[records.Failure]) -> records.Workers:
    """The record of these workers, with the state of each (`standing`) and the summary by kind."""
    workers: list[records.Worker] = [{**worker, "standing": standing_of([worker])} for worker in reported]
    by_kind: dict[str, list[records.Worker]] = {}
    for worker in workers:
        by_kind.setdefault(worker["worker"], []).append(worker)
    kinds = [kind_of(group, failed) for group in by_kind.values()]
    return {"kinds": kinds, "workers": workers, "failed": failed}
