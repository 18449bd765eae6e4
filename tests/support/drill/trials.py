"""Reads status, and tries each of its answers. An answer is wrong if it stays although trials keep contradicting it."""

import itertools
import json
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

from tests.support.cluster.tools import content
from tests.support.drill.rig import DrillRig, Host
from tests.support.faults.loop_disks import cut_off

SMALL, LARGE, PIECE = 1000, 400_000, 4 << 20
PATIENCE_S = 120
KEPT, BULK = "/v1/buckets/kept/objects", "/v1/buckets/bulk/objects"


def insist(objection, patience_s: float = PATIENCE_S) -> None:
    """Wait until `objection()` returns none."""
    end_s = time.monotonic() + patience_s
    while why := objection():
        assert time.monotonic() < end_s, why
        time.sleep(1)


def fill(rig: DrillRig, host: Host, prefix: str, size: int, patience_s: float = 20) -> int:
    """Store up to `size` bytes outside the backup. Returns the number of objects."""
    count, stored_s = 0, time.monotonic()
    while count < size // PIECE:
        answer = rig.call(host, "PUT", f"{BULK}/{prefix}{count}", os.urandom(64) * (PIECE // 64))
        if answer.status == 200:
            count, stored_s = count + 1, time.monotonic()
        elif time.monotonic() > stored_s + (patience_s if answer.status == 507 else 20):
            rig.say(f"refused after {count * PIECE >> 20} MiB: {answer.body}")
            break
        else:
            time.sleep(1)
    return count


def answers(status) -> list[str]:
    return [answer["answer"] for answer in status["summary"]["answers"]] if status else [""] * 4


class Trials:
    def __init__(self, rig: DrillRig) -> None:
        self.rig = rig
        self.files: dict[str, bytes] = {}
        """All that was acknowledged."""
        self.backed_up: dict[str, bytes] = {}
        self._numbers = itertools.count()
        self._shown = ""

    def status(self):
        """By the first machine that answers; None if none does."""
        calls = (self.rig.call(host, "GET", "/v1/cluster", trusting=True) for host in self.rig.reachable)
        return next((json.loads(answer.body) for answer in calls if answer.status == 200), None)

    def show(self, status) -> None:
        lines = ["status: no machine answers"]
        if status:
            summary = status["summary"]
            lines = [f"status: {summary['title']}. {summary['told']}"]
            lines += ["{question} {answer}: {because}".format_map(answer) for answer in summary["answers"]]
            lines += [f"To do: {line}" for line in summary["advice"]]
            lines += ["({code}) {message}".format_map(why) for why in status["reasons"] + status["warnings"]]
        text = "\n          ".join(lines)
        if (gist := re.sub(r" \d+|\(\d+", "", text)) != self._shown:
            self.rig.say(text)
            self._shown = gist

    # --- a client's requests; each returns what went wrong

    def put(self, host: Host, size: int) -> str:
        number = next(self._numbers)
        answer = self.rig.call(host, "PUT", f"{KEPT}/{number}", body := content(number, size))
        if answer.status != 200:
            return f"put at {host.name}: {answer.body}"
        self.files[str(number)] = body
        return ""

    def get(self, host: Host, key: str) -> str:
        answer = self.rig.call(host, "GET", f"{KEPT}/{key}")
        assert answer.status != 200 or answer.body == self.files[key], f"wrong bytes of {key}"
        return "" if answer.status == 200 else f"get of {key} at {host.name}: {answer.body}"

    def listing(self, host: Host) -> str:
        keys, answer = set(self.files), self.rig.call(host, "GET", KEPT)
        if answer.status != 200:
            return f"list at {host.name}: {answer.body}"
        lacking = keys - {entry["key"] for entry in json.loads(answer.body)["objects"]}
        return f"the listing lacks {lacking}" if lacking else ""

    def work(self) -> tuple[list[str], list[str], list[str]]:
        """The results of puts, gets and listings, at each machine that takes connections."""
        if not (hosts := self.serving()):
            return (["no machine takes a client's connection"],) * 3
        with ThreadPoolExecutor(24) as pool:
            puts = [pool.submit(self.put, host, size) for host in hosts for size in (SMALL, LARGE, LARGE)]
            gets = [pool.submit(self.get, host, key) for host in hosts for key in "0123"]
            listings = [pool.submit(self.listing, host) for host in hosts]
        return tuple([future.result() for future in futures] for futures in (puts, gets, listings))

    def serving(self) -> list[Host]:
        return [host for host in self.rig.reachable if self.rig.call(host, "GET", "/health").status]

    def unreadable(self) -> str:
        hosts = [host for host in self.serving() if host.has_key]
        return (
            next(filter(None, (self.get(hosts[0], key) for key in list(self.files))), "")
            if hosts
            else "offline"
        )

    # --- the answers; each returns its objection

    def can_people_work(self) -> str:
        status = self.status()
        said, (puts, gets, listings) = answers(status)[0], self.work()
        is_true = {
            "Yes": not any(puts + gets + listings),
            "Read only": any(puts) and not all(gets),
            "Partly": not all(puts + gets + listings) or bool(status and status["partitions"]["unavailable"]),
            "No": all(puts + gets),
            "": all(puts + gets),
        }[said]
        if status and status["verdict"] == "healthy" and all(gets):
            return f"status says healthy, but: {gets[0]}"
        return "" if is_true else f"Can people work? {said}. But: {set(puts + gets + listings)}"

    def is_anything_lost(self) -> str:
        work, lost, *_ = answers(self.status())
        why = lost == "No" and work in ("Yes", "Read only") and self.unreadable()
        return f"Is anything lost? No. But: {why}" if why else ""

    def backup_goes_on(self) -> None:
        """While people can work, only its own disk or machine may hold up the backup."""
        now, rig = datetime.now(UTC), self.rig

        def objection() -> str:
            if answers(status := self.status())[0] != "Yes":
                return ""
            (backup,) = status.get("backups") or [{"copied_up_to": None, "state": ""}]
            is_done = backup["copied_up_to"] and datetime.fromisoformat(backup["copied_up_to"]) > now
            return (
                ""
                if is_done or backup["state"] == "held"
                else f"people can work, but the backup stands: {backup}"
            )

        writer = rig.hosts[0]
        can_write = writer in self.serving() and not all(rig.disks[path].ailment for path in writer.disks)
        if can_write and not rig.disks[rig.target].ailment and not self._is_removed(writer):
            insist(objection)

    def _is_removed(self, host: Host) -> bool:
        nodes = (self.status() or {}).get("nodes", ())
        return not any(node["zone"] in host.names and node["ring"] == "active" for node in nodes)

    def backup_has_all(self) -> None:
        copy = self.rig.home / f"copy{next(self._numbers)}"
        assert self.rig.atoll("backup", "status", "--wait").returncode == 0
        assert self.rig.atoll("backup", "get", "kept/", copy, *self.rig.source).returncode == 0
        assert [key for key, body in self.files.items() if (copy / key).read_bytes() != body] == []
        self.backed_up = dict(self.files)

    def ready_only_if_serving(self) -> str:
        ready = [host for host in self.serving() if self.rig.call(host, "GET", "/ready").status == 200]
        why = next(filter(None, (self.put(host, LARGE) for host in ready)), "")
        return why and f"it is ready, but: {why}"

    def alerts_agree(self) -> str:
        """The receiver must know whether the cluster is degraded, and be told nothing twice."""
        known: set[str] = set()
        for alert in self.rig.alerts:
            assert known.isdisjoint(alert["begun"]), f"told twice: {alert['begun']}"
            known = known.union(alert["begun"]).difference(alert["over"])
        verdict = self.status()["verdict"]
        agrees = ("degraded" in known) == (verdict != "healthy")
        return "" if agrees else f"status is {verdict}, but the alerts say {known}"

    def ring_goes_on(self) -> str:
        status = self.status()
        waits = answers(status)[0] == "Yes" and status["epoch"]["kind"] == "joint"
        return "one disk holds up the change of the ring" if waits else ""

    def left_behind(self) -> str:
        """A disk keeps a chunk that it has given away in its queue of garbage, until all owners have it."""
        answer = self.rig.call(self.serving()[0], "GET", "/v1/cluster/workers")
        workers = json.loads(answer.body)["workers"]
        keepers = [one["node"]["name"] for one in workers if one["worker"] == "garbage" and one["queue"]]
        return f"{keepers} keep chunks that their owners lack" if keepers else ""

    def room(self) -> None:
        status, hosts = self.status(), self.serving()
        if (
            answers(status)[0] == "Yes"
            and hosts
            and (size := status.get("room", {}).get("bytes", 0) * 3 // 5)
        ):
            self.rig.say(f"trying: {status['room']['message']}")
            count = fill(self.rig, hosts[0], "trial/", size)
            assert count == size // PIECE, (
                f"{status['room']['message']}, but only {count * PIECE >> 20} MiB fit"
            )
            assert not count or self.rig.atoll("rm", "-r", "bulk/trial/", "--yes").returncode == 0

    def may_fail(self):
        """Stop the worst machine or disk that status allows, and work on. Returns what undoes that, or None."""
        rig, (work, _, said, _) = self.rig, answers(self.status())
        if work != "Yes" and not any(host.link_fault for host in rig.hosts):
            return None

        def sound(host: Host) -> list:
            return [
                path for path in host.disks if not rig.disks[path].ailment and (path / "peer.json").exists()
            ]

        def is_allowed(host: Host) -> bool:
            path = f"/health/cluster?maintenance={host.name}"
            return said.startswith("Yes") or any(
                rig.call(asked, "GET", path).status == 200 for asked in (host, rig.reachable[0])
            )

        hosts = sorted(self.serving(), key=lambda host: (bool(host.link_fault), -len(sound(host))))
        if host := next(filter(is_allowed, hosts), None):
            victim, undo = host.name, lambda: rig.start(host)
            rig.stop(host, gently=False)
        elif said.startswith("No, but"):
            victim, undo = sound(hosts[0])[0], lambda: self._bring_back(hosts[0], victim)
            cut_off(victim)
        else:
            return None
        rig.say(f"trying without {victim}")

        def objection() -> str:
            why = next(filter(None, itertools.chain(*self.work())), "") or self.unreadable()
            return why and f"May a machine fail? {said}. But without {victim}: {why}"

        insist(objection)
        return undo

    def _bring_back(self, host: Host, path) -> None:
        self.rig.remount(path)
        if not host.running:
            self.rig.start(host)
