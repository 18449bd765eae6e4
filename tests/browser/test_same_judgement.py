"""`atoll status`, `atoll top` and the page show the judgement that a peer sends, and work with peers that send none."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from playwright.sync_api import Page
from textual.pilot import Pilot

from atoll.client import Event
from peer.health.status import opinions
from peer.health.status.faults.services import RestoreStopped
from peer.health.status.workers import with_states
from tests.support.api.fake_api import fake_cluster
from tests.support.cli.runner import Atoll
from tests.support.cluster.machine_world import ACCESS, SECRET, MachineWorld
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until
from tests.support.console.steps import PASSWORD, submit_sign_in
from tests.support.released.earlier import (
    earlier_code,
)
from tests.support.status.machines import Machines
from tests.support.status.sent import as_sent
from tests.support.terminal.canned import cluster as canned
from tests.support.terminal.canned import node, play, screen, tell
from tests.support.terminal.tmux_screen import Terminal, needs_tmux
from tests.support.waiting import wait_until
from tools.dev.layout import peer_environment
from tui.app import TopApp
from tui.model import COLOURS


@contextmanager
def control_room(world: ClusterWorld) -> Iterator[Page]:
    """The page that the first peer serves, with a viewer signed in."""
    viewer = {"name": "judging", "password": PASSWORD, "role": "viewer"}
    assert world.call("POST", "/v1/users", json.dumps(viewer).encode()).status == 201
    with browsers() as browser, page_of(browser, f"{world.api_url()}/admin") as page:
        yield page


def standings(page: Page) -> list[tuple[str, str]]:
    """The word and the look of each peer in the page's table."""
    cells = page.locator(".peer-table .state").evaluate_all(
        "all => all.map(one => [one.innerText, one.className])"
    )
    return [(word, classes.removeprefix("state ")) for word, classes in cells]


def flat(text: str) -> str:
    return " ".join(text.split())


# --- the same states in all three


def judged(verdict: str, tolerates: int, code: str, *nodes: Any, paused: bool = False) -> Any:
    reasons: Any = [{"code": code, "message": f"peer-2 has {code}", "node": "peer-2"}] if code else []
    if code == RestoreStopped.code:
        reasons = [RestoreStopped(closed_buckets=1)]
    redundancy = {"whole": not code, "lacking": 0, "objects": 9, "left_s": None, "message": "Nine objects."}
    facts: Any = canned(verdict=verdict, tolerates=tolerates, redundancy=redundancy) | {
        "reasons": reasons,
        "warnings": [],
    }
    facts["nodes"][1:] = nodes
    facts["partitions"]["unavailable"] = 4096 * (verdict == "unavailable")
    return as_sent(facts, paused=paused)


def states() -> list[Any]:
    """The last is judged as this version never would, so a client that judges by itself shows something else."""
    later = judged("healthy", 1, "", node(2), node(3))
    later["nodes"][1]["standing"] |= {"word": "too warm", "look": "act"}
    later["summary"] |= {
        "title": "Working, but warm",
        "advice": ["Open a window."],
        "tolerance": "tolerates heat",
    }
    later["summary"]["answers"][2] |= {"answer": "Rather not", "look": "mind"}
    return [
        judged("degraded", 0, "disk_full", node(2, flags=["full"]), node(3, ring="draining"), paused=True),
        judged("unavailable", 0, "no_quorum", node(2, "left"), node(3, "dead")),
        judged("degraded", 0, "catching_up", node(2, whole=False), node(3, "suspect")),
        judged("degraded", 1, "restore_stopped", node(2), node(3)),
        later,
    ]


def words_of(state: Any) -> list[str]:
    """The four answers, what to do first, and whether healing is paused."""
    summary = state["summary"]
    paused = [line for line in summary["advice"] if line.startswith("Repair is paused")]
    return [
        *(f"{one['question']} {one['answer']}" for one in summary["answers"]),
        summary["advice"][0],
        *paused,
    ]


def standings_of(state: Any) -> list[tuple[str, str]]:
    return [(one["standing"]["word"], one["standing"]["look"]) for one in state["nodes"]]


VIEWS: Any = opinions.with_opinion([], [])
VIEWS["opinion"]["sentences"] = ["peer-3 is in two minds"]
REPAIR: Any = with_states([{"worker": "scrub", "node": node(1), "state": "idle"}], [])  # type: ignore[typeddict-item]
REPAIR["kinds"][0] |= {"word": "dozing", "look": "mind", "left_s": 42.0, "held_by": "Waits for the night."}


def check_status(atoll: Atoll, monkeypatch: pytest.MonkeyPatch) -> None:
    with fake_cluster() as peers:
        atoll.use(peers)
        for state in states():
            monkeypatch.setattr(peers, "view", lambda *_, state=state: state)
            shown, summary = flat(atoll("status").out), state["summary"]
            for words in (*words_of(state), summary["title"], f"{state['verdict']}: {summary['tolerance']}"):
                assert words in shown
            assert re.findall(r"peer-\d(?: \*)? (\w+(?: \w+)?) (?:active|draining) rack", shown) == [
                word for word, _ in standings_of(state)
            ]
        world = Machines(2, 2, 2)
        world.fail("m2-2")
        state = world.told()
        monkeypatch.setattr(peers, "view", lambda *_: state)
        shown = flat(atoll("status").out)
        assert "m2 1 of 2 down" in shown and "/mnt/disk2 m2-2 disk failed" in shown
        assert all(words in shown for words in words_of(state))


async def check_top(app: TopApp, pilot: Pilot[None]) -> None:
    for state in states():
        await tell(app, pilot, Event("cluster", state))
        shown = flat(screen(app))
        headline = state["summary"]["title" if state["summary"]["look"] == "act" else "tolerance"]
        for words in (*words_of(state), f"{state['verdict'].upper()} {headline}"):
            assert words in shown
        assert re.findall(r"\d peer-\d(?: <)? \S ([a-z]+(?: [a-z]+)?) ", shown) == [
            word for word, _ in standings_of(state)
        ]
        assert app.state.cluster is not None
        colours = [peer.look.colour for peer in app.state.cluster.peers]
        assert colours == [COLOURS[look] for _, look in standings_of(state)]
    for key, expected in (
        ("4", ["peer-3 is in two minds"]),
        ("5", ["dozing", "42 s", "Waits for the night."]),
    ):
        await pilot.press(key)
        await tell(app, pilot)
        assert all(words in screen(app) for words in expected), screen(app)


def check_page(page: Page, failed_disk: Any) -> None:
    events = {"views": VIEWS, "repair": REPAIR}

    def stream() -> str:
        return "".join(f"event: {kind}\ndata: {json.dumps(data)}\n\n" for kind, data in events.items())

    page.route("**/v1/events", lambda route: route.fulfill(body=stream(), content_type="text/event-stream"))
    submit_sign_in(page, "judging")
    for state in states():
        events["cluster"] = state
        shown = flat(until(page, state["summary"]["title"]))
        for words in words_of(state):
            assert words.replace("`", "") in shown  # the page sets commands as code
        assert standings(page) == standings_of(state)
    page.evaluate("location.hash = '#/~control/ring/beliefs'")
    until(page, "peer-3 is in two minds")
    page.evaluate("location.hash = '#/~control/repair'")
    shown = until(page, "Waits for the night.")
    assert "dozing" in shown and "42 s" in shown

    events["cluster"] = failed_disk
    page.evaluate("location.hash = '#/~control'")
    shown = flat(until(page, "Working, but /mnt/disk3 on m2 has failed"))
    assert "May a machine fail? Not now" in shown and "replace /mnt/disk3 on m2" in shown
    assert standings(page) == [("1 of 4 down", "mind"), ("disk failed", "act"), *[("alive", "fine")] * 2]
    page.get_by_role("link", name="Look at m2").click()
    until(page, "and may be stopped")
    page.get_by_role("link", name="/mnt/disk3").click()
    shown = until(page, "Where it is")
    assert "replace /mnt/disk3 on m2" in shown and "atoll peer" not in shown


def test_status_top_and_the_page_show_the_same_judgement_of_the_same_states(
    cluster: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    play([Event("views", VIEWS), Event("repair", REPAIR)], check_top, size=(110, 40))
    world = Machines(4, 4, 4)
    world.fail("m2-3")
    failed_disk = world.told()
    with control_room(cluster) as page:
        check_page(page, failed_disk)
    check_status(Atoll(tmp_path, monkeypatch), monkeypatch)


# --- during an upgrade


def command(
    world: ClusterWorld, code: Path | None, peer: int, *arguments: str
) -> tuple[list[str], dict[str, str]]:
    """The command line and the environment that run `atoll` of this code against one peer; None: today's code."""
    access, secret = world.credentials
    environment = peer_environment() | {
        "ATOLL_ENDPOINT": world.api_url(peer), "ATOLL_ACCESS_KEY": access, "ATOLL_SECRET_KEY": secret,
        "HOME": str(world.layout.data), "ATOLL_CONFIG_HOME": str(world.layout.data), "LC_ALL": "C.UTF-8",
        "TERM": "xterm-256color", "PYTHONPATH": str(code or ""),
    }  # fmt: skip
    return [sys.executable, "-P", "-m", "tools.cli", *arguments], environment


def printed(world: ClusterWorld, code: Path | None, peer: int, *arguments: str) -> str:
    line, environment = command(world, code, peer, *arguments)
    ran = subprocess.run(line, env=environment, capture_output=True, text=True, timeout=120, check=False)
    assert ran.returncode == 0, ran.stderr
    return flat(ran.stdout)


def healthy(world: ClusterWorld) -> bool:
    return all(world.json_of("/v1/cluster", peer=peer)["verdict"] == "healthy" for peer in range(3))


@pytest.mark.slow
@needs_tmux
def test_status_and_top_of_either_version_agree_on_real_machines(tmp_path: Path) -> None:
    """Goal: the death and the removal of a machine are told truly, also by the clients of the last release."""
    earlier = earlier_code(tmp_path / "earlier")
    with MachineWorld(tmp_path, machines=3, disks=2) as world:
        first = world.machines[0]
        seen: Any = SimpleNamespace(
            credentials=(ACCESS, SECRET), api_url=lambda _: first.url, layout=SimpleNamespace(data=tmp_path)
        )

        def shown(title: str, *words: str) -> None:
            for code in (None, earlier):
                wait_until(lambda code=code: title in printed(seen, code, 0, "status"), title)
                with Terminal(tmp_path, *command(seen, code, 0, "top")) as top:
                    top.wait_for(*words)

        shown("All is well", "May a machine fail? Yes, one")
        assert str(world.machines[2].disks[1]) in printed(seen, None, 0, "node", "list")
        assert first.call("GET", "/health/cluster?maintenance=self").status == 200
        world.machines[2].kill()
        shown("Working, but m3 is down.", "m3 is dead", "Start m3 again")
        assert first.call("GET", "/health/cluster?maintenance=m2").status == 412
        removal = world.atoll("node", "remove", "m3", "--confirm", "m3")
        assert removal.returncode == 0 and "A disk may fail, but no machine." in removal.stderr
        shown("Working, but no machine may fail.", "May a machine fail? No", "Add a machine")
