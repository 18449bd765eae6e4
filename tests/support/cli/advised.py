"""An operator who knows only what `atoll status` prints, and a cluster of real peers to try it on."""

import json
import re
import shlex
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from tests import ROOT
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

BODY = content(1, 1 << 20)
HEALS_S = 240.0


class Operator(ExitStack):
    """Ends its cluster with its `with` block. It asks the first peer or machine, which drills keep running."""

    def __init__(self, home: Path) -> None:
        super().__init__()
        self.home = home
        self.advised: set[str] = set()
        """The health codes whose advice was read."""
        self.world: Any = None

    def peers(self, count: int = 3, *, patch: str = "", **options: Any) -> ClusterWorld:
        """Start peers, and store an object. `patch` is Python that each runs first."""
        if patch:
            options["code"] = self.home / "patched"
            options["code"].mkdir()
            (options["code"] / "sitecustomize.py").write_text(
                f"import sys\nsys.path.insert(0, {str(ROOT)!r})\n{patch}"
            )
        return self.take(ClusterWorld(self.home / "peers", count, **options))

    def machines(self, count: int, disks: int = 1, *, running: int = 0) -> MachineWorld:
        """Start machines, and store an object. With `running`, only so many start, and the others know no --join."""
        world = self.world = self.enter_context(MachineWorld(self.home, count, disks, start=False))
        if running:
            for machine in world.machines:
                del machine.options[-4:]
            seeds = ",".join(one.address for one in world.machines[:running])
            for machine in world.machines[:running]:
                machine.options += [
                    "--cluster-key-file",
                    str(world.key_file),
                    *["--join", seeds] * (running > 1),
                ]
        for machine in world.machines[: running or count]:
            machine.start()
        world.wait_healthy()
        self.store()
        return world

    def take(self, world: Any) -> Any:
        self.world = self.enter_context(world)
        self.store()
        return world

    def store(self) -> None:
        with self.world.client(0) as client:
            client.create_bucket("kept")
            client.put("kept", "a", BODY)

    def run(self, *words: object, code: int = 0) -> str:
        done = self.world.atoll(*map(str, words))
        assert done.returncode == code, done
        return str(done.stdout + done.stderr)

    def told(self) -> Any:
        """The answer of GET /v1/cluster; {} if there is none."""
        with suppress(OSError):
            asked = self.world.machines[0] if isinstance(self.world, MachineWorld) else self.world
            return asked.json_of("/v1/cluster") or {}
        return {}

    def sees(self, holds: Callable[[Any], object], what: str) -> Any:
        """Wait for a state of the cluster, and return it."""
        seen: list[Any] = [{}]

        def look() -> bool:
            seen[0] = self.told()
            return "summary" in seen[0] and bool(holds(seen[0]))

        try:
            wait_until(look, what, HEALS_S)
        except AssertionError as error:
            raise AssertionError(f"{error}: {json.dumps(seen[0].get('summary', seen[0]))}") from None
        return seen[0]

    def advice(self, code: str, words: str) -> str:
        """Wait until the remedy for `code` has these words, and `atoll status` prints it."""
        found: list[str] = []

        def is_printed(told: Any) -> bool:
            found[:] = [one["remedy"] for one in told["summary"]["remedies"] if one["code"] == code]
            found[:] = [one for one in found if words in one]
            return bool(found) and f"To do: {found[0]}" in self.world.atoll("status", "--plain").stdout

        self.sees(is_printed, f"status advises {words!r} for {code}")
        self.advised.add(code)
        return found[0]

    def command(self, advice: str, start: str, **blanks: object) -> list[str]:
        """The one command of the advice that begins so, with blanks such as FILE filled in."""
        (line,) = [one for one in re.findall("`([^`]+)`", advice) if one.startswith(start)]
        return [str(blanks.get(word.removesuffix("..."), word)) for word in shlex.split(line)]

    def obey(self, advice: str, start: str, **blanks: object) -> str:
        """Run that command, and answer its question."""
        program, *words = self.command(advice, start, **blanks)
        if program != "atoll":
            return subprocess.check_output([program, *words], text=True)
        if words[0] in ("node", "ring") or words[:2] in (["backup", "add"], ["backup", "remove"]):
            words += ["--confirm", words[-1]] if words[:2] == ["node", "remove"] else ["--yes"]
        return self.run(*words)

    def start_peer(self, advice: str, index: int) -> None:
        """Run the advised `atoll peer` on the directory and ports of a peer that does not run."""
        world: ClusterWorld = self.world
        place, key = world.place(index), world.place(0).directory / "cluster.key"
        words = self.command(advice, "atoll peer --data", DIR=place.directory, FILE=key)
        start = world.command(0)[:3]
        world.command = lambda _: [*start, *words[1:], "--port", str(place.port)]  # type: ignore[method-assign]
        world.start(index)
        del world.command

    def start_machine(self, advice: str, machine: Machine) -> None:
        """Run the advised `atoll serve` on a machine that has not run yet."""
        words = self.command(advice, "atoll serve DIR", DIR=machine.disks[0], FILE=self.world.key_file)
        machine.start(*words[3:])

    def ends_healthy(self) -> None:
        """Wait until the cluster is healthy and no advised code is left; the object must be intact."""

        def is_over(told: Any) -> bool:
            return told["verdict"] == "healthy" and self.advised.isdisjoint(
                one["code"] for one in told["warnings"]
            )

        self.sees(is_over, "healthy")
        with self.world.client(0) as client:
            assert client.get("kept", "a").read() == BODY
