"""Actions on peers: the dialog shows the effects, nothing happens without a confirmation, and the result is reported."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest
from textual.pilot import Pilot

from atoll.client import Event
from atoll.errors import Conflict, Unavailable
from peer.health.status.placement.outlook import with_outlook
from peer.health.status.workers import with_states
from tests.support.terminal.canned import cluster, degraded, healthy_events, node, play, screen, tell, until
from tests.support.terminal.obeying import MOVES, Obeying
from tui.app import TopApp
from tui.commands.acting import NO_CLUSTER, ActionDialog
from tui.commands.actions import ACTIONS, impact, outcome, refusal, title
from tui.model import Peer, cluster_of

REPAIR = with_states(
    [
        {
            "worker": "hints",
            "node": {"id": f"{2:016x}", "name": "peer-2"},
            "state": "paused",
            "queue": 12,
        },
        {"worker": "scrub", "node": {"id": f"{3:016x}", "name": "peer-3"}, "state": "idle", "queue": 1},
    ],
    [],
)


TWO = f"{2:016x}"


def peer(number: int = 2, state: str = "alive") -> Peer:
    return cluster_of(cluster(nodes=[node(number, state)])).peers[0]


# --- words


def test_the_impact_of_a_drain_lists_what_moves_and_how_many_failures_are_tolerated() -> None:
    """Goal: the effects of a drain are listed: partitions, copies and bytes to move, how full the other peers will be, and
    how many failures are tolerated now and afterwards."""
    state = cluster(nodes=[node(n) for n in (1, 2, 3, 4)])
    lines = impact(
        ACTIONS["drain"], peer(), cluster_of(state), None, with_outlook(MOVES, state["nodes"], 3, TWO)
    )
    assert lines == [
        "It moves its data to the other peers, serves requests meanwhile, and stays a member.",
        "",
        "4,096 partitions get a new owner: 8,192 copies, about 12 GiB, are made.",
        "  peer-1: 8,192 copies, 217 GiB (then 47 % full)",
        "",
        "Now healthy: tolerates 1 failure now.",
        "Afterwards 3 peers keep 3 copies of everything, of which 1 may fail.",
    ]


def test_the_impact_describes_the_present_state_also_without_a_quorum_or_verdict() -> None:
    """Goal: the line about the present state is a sentence also if there is no number of tolerated failures."""
    coding = {"survives_disks": None, "message": ""}
    for changes, line in (
        ({"verdict": "unavailable"}, "Now unavailable: tolerates no further failure now."),
        (
            {"verdict": "unknown", "coding": coding},
            "Now unknown: how many failures it tolerates is not known.",
        ),
    ):
        now = cluster_of(cluster(tolerates=0, **changes))
        assert line in impact(ACTIONS["drain"], peer(), now, None, MOVES)


def test_the_impact_of_draining_or_removing_a_dead_peer_has_its_own_text() -> None:
    """Goal: for a dead peer the text about a drain or removal differs from that for a living one, and it does not count as
    keeping copies."""
    drained = impact(ACTIONS["drain"], peer(state="dead"), cluster_of(degraded()), None, MOVES)
    assert drained[0].startswith("It is dead: its data"), drained
    plan = with_outlook(MOVES, degraded()["nodes"], 3, TWO)
    lines = impact(ACTIONS["remove"], peer(state="dead"), cluster_of(degraded()), None, plan)
    assert lines[0].startswith("It is removed at once")
    assert lines[-1] == "Afterwards 2 peers keep 2 copies of everything, of which 0 may fail."


def test_impact_names_a_bounded_number_of_peers() -> None:
    """Goal: with hundreds of peers only those that gain most are listed, with the number of the others."""
    gains = [{"id": str(n), "name": f"peer-{n}", "copies": 1, "bytes": n} for n in range(300)]
    lines = impact(ACTIONS["drain"], peer(), None, None, MOVES | {"nodes": gains})
    assert len(lines) < 16 and lines[3].startswith("  peer-299") and "  and 292 more peers" in lines


@pytest.mark.parametrize("plan", [{}, {"copies": None, "nodes": 7}, {"copies": 3, "nodes": [None, {}]}])
def test_a_malformed_plan_raises_no_error(plan: dict[str, Any]) -> None:
    """Goal: a malformed plan raises no error."""
    assert impact(ACTIONS["remove"], peer(), cluster_of({}), None, plan)
    assert outcome(ACTIONS["remove"], peer(), plan)[1] == "good"
    assert outcome(ACTIONS["pause"], None, {"failed": [None, {}]})[1] == "error"


# --- dialogs


async def opened(app: TopApp, pilot: Pilot[None], *keys: str, shows: str) -> None:
    """Press keys, and wait until the screen shows a text."""
    await pilot.press(*keys)
    await until(pilot, lambda: shows in screen(app))


def test_enter_cancels_the_dialog_and_only_the_plan_was_requested() -> None:
    """Goal: the dialog only requests a plan, and Enter cancels it."""
    client = Obeying()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "down", "D", shows="8,192 copies, about 12 GiB")
        assert "Drain peer-2?" in screen(app)
        await pilot.press("enter")
        assert not isinstance(app.screen, ActionDialog)
        assert client.asked == [("drain", TWO, True)]

    play(healthy_events(), story, client=client)


def test_a_confirmed_action_is_sent_once_and_its_result_is_logged() -> None:
    """Goal: a confirmed action is sent once, the dialog cannot be confirmed again meanwhile, and the result is in the
    log."""
    client = Obeying(held=True)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "down", "D", shows="8,192 copies")
        await pilot.press("right", "enter")
        await until(pilot, lambda: "Requested." in screen(app))
        assert app.screen.query_one("#dialog-yes").disabled
        client.go.set()
        await until(pilot, lambda: not isinstance(app.screen, ActionDialog))
        await tell(app, pilot)
        assert client.asked == [("drain", TWO, True), ("drain", TWO, False)]
        assert "Drain peer-2: accepted: about 12 GiB move now" in screen(app)

    play(healthy_events(), story, client=client)


def test_escape_closes_the_dialog_of_a_running_action_whose_result_is_logged_later() -> None:
    """Goal: Escape closes the dialog of a running action, whose result is logged later."""
    client = Obeying(held=True)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "down", "D", shows="8,192 copies")
        await pilot.press("right", "enter")
        await until(pilot, lambda: len(client.asked) == 2)
        await pilot.press("escape")
        await tell(app, pilot)
        assert "Drain peer-2: requested" in screen(app)
        client.go.set()
        await until(pilot, lambda: any("accepted" in entry.message for entry in app.state.journal))

    play(healthy_events(), story, client=client)


def test_a_peer_is_removed_only_after_its_exact_name_is_typed() -> None:
    """Goal: a peer is removed only after its exact name was typed."""
    client = Obeying()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "down", "X", shows="Type peer-2 to confirm")
        await until(pilot, lambda: "8,192 copies" in screen(app))
        await pilot.press(*"peer-", "enter")
        assert isinstance(app.screen, ActionDialog) and len(client.asked) == 1
        await pilot.press("2", "tab", "tab", "enter")
        await until(pilot, lambda: ("remove", TWO, False) in client.asked)
        await until(pilot, lambda: not isinstance(app.screen, ActionDialog))

    play(healthy_events(), story, client=client)


def test_enter_does_nothing_before_the_plan_arrives_or_while_the_action_runs() -> None:
    """Goal: before the plan is shown, and while the action runs, Enter does nothing and the name is not called wrong."""
    planned = asyncio.Event()

    class Slow(Obeying):
        async def change_node(self, name: str, action: str, *, plan: bool = False) -> dict[str, Any]:
            await planned.wait()
            return await super().change_node(name, action, plan=plan)

    client = Slow(held=True)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "down", "X", shows="Asking for the plan")
        await pilot.press(*"peer-2", "enter")
        planned.set()
        await until(pilot, lambda: "8,192 copies" in screen(app))
        assert "That is not" not in screen(app) and len(client.asked) == 1
        await opened(app, pilot, "enter", "enter", shows="Requested.")
        await until(pilot, lambda: len(client.asked) > 1)
        assert "That is not" not in screen(app) and len(client.asked) == 2

    play(healthy_events(), story, client=client)


REFUSAL = "without peer-2, 2 peers would be left for 3 replicas; add a peer first"


@pytest.mark.slow
@pytest.mark.parametrize("when", ["remove plan", "remove"])
def test_a_refused_plan_or_action_shows_the_message_of_the_server(when: str) -> None:
    """Goal: if the plan or the action is refused the server's message is shown, and the dialog can only be closed."""
    client = Obeying({when: Conflict(f"remove {TWO}: {REFUSAL}")})  # as the client says it

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down", "X")
        if when == "remove":
            await until(pilot, lambda: "8,192 copies" in screen(app))
            await pilot.press(*"peer-2", "enter")
        await until(pilot, lambda: "Refused" in screen(app))
        box = app.screen.query_one("#dialog").content_region
        lines = [line[box.x : box.right] for line in screen(app).splitlines()[box.y : box.bottom]]
        text = " ".join(" ".join(lines).split())
        assert REFUSAL in text and "Close" in text and "Remove" not in text.partition("?")[2]
        await pilot.press("enter")
        assert not isinstance(app.screen, ActionDialog)
        assert f"Remove peer-2: {REFUSAL}" in app.state.journal.newest(1)[0].message

    play(healthy_events(), story, client=client, size=(100, 30))


def test_the_dialog_shows_the_error_if_no_peer_returns_a_plan() -> None:
    """Goal: if no peer returns a plan the dialog shows the error."""
    client = Obeying({"drain plan": Unavailable("no peer answered within 10 s")})

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "D", shows="no peer answered within 10 s")

    play(healthy_events(), story, client=client)


@pytest.mark.parametrize(("key", "verb"), [("P", "pause"), ("R", "resume")])
def test_repair_is_paused_and_resumed_on_the_selected_peer(key: str, verb: str) -> None:
    """Goal: repair can be paused and resumed on the selected peer. The dialog shows what waits there."""
    client = Obeying()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "down", key, shows="12 items wait now; 1 of 1 workers are paused.")
        await pilot.press("right", "enter")
        await until(pilot, lambda: not isinstance(app.screen, ActionDialog))
        await tell(app, pilot)
        assert client.asked == [(verb, "all", TWO)]
        assert f"{verb.capitalize()} repair on peer-2: done" in screen(app)

    play([*healthy_events(), Event("repair", REPAIR)], story, client=client)


def test_the_palette_finds_actions_on_all_peers_and_on_one_by_name() -> None:
    """Goal: the palette finds actions on all peers and on each one by name. The result names the peers that did not carry it
    out."""
    client = Obeying()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "colon", *"pause repair on all", shows="Pause repair on all peers")
        await pilot.press("enter")
        await until(pilot, lambda: "13 items wait now; 1 of 2 workers are paused." in screen(app))
        await pilot.press("right", "enter")
        await until(pilot, lambda: not isinstance(app.screen, ActionDialog))
        await tell(app, pilot)
        assert "Pause repair on all peers: done, but not on peer-3: it did not answer" in screen(app)
        await opened(app, pilot, "colon", *"drain peer-3", shows="Drain peer-3")
        await pilot.press("enter")
        await until(pilot, lambda: ("drain", f"{3:016x}", True) in client.asked)
        await pilot.press("escape", "colon", *"open peer-2")
        await until(pilot, lambda: "Open peer-2" in screen(app))
        await pilot.press("enter")
        await until(pilot, lambda: app.page.TITLE == "Peers")

    play([*healthy_events(), Event("repair", REPAIR)], story, client=client, size=(100, 30))


@pytest.mark.slow
def test_the_palette_breaks_running_peers_of_dev_and_offers_to_bring_back_broken_ones() -> None:
    """Goal: in a cluster of `atoll dev` the palette can break peers. A broken one can only be brought back."""
    client = Obeying()
    client.broken = {"peer-1": "dead", "peer-2": "runs"}

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "colon", *"bring back p", shows="Bring back peer-1")
        await pilot.press("escape", "colon", *"freeze peer")
        await until(pilot, lambda: "Freeze peer-2" in screen(app))
        assert "Freeze peer-1" not in screen(app)
        await pilot.press("enter")
        await until(pilot, lambda: ("freeze", "peer-2") in client.asked)
        await tell(app, pilot)
        assert "peer-2 is frozen" in screen(app)

    play(healthy_events(), story, client=client, size=(100, 30))


def test_readonly_hides_keys_and_commands_that_change_the_cluster() -> None:
    """Goal: with --readonly there are no keys, commands or hints that change the cluster."""
    client = Obeying()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "down", *"DUXPR")
        await tell(app, pilot)
        assert not isinstance(app.screen, ActionDialog) and "drain" not in screen(app)
        await pilot.press("question_mark")
        await pilot.pause()
        assert "remove" not in screen(app)
        await pilot.press("x")
        names = {command.title for command in app.get_system_commands(app.screen)}
        assert not names & {title(action, one) for action in ACTIONS.values() for one in (None, peer())}
        await opened(app, pilot, "colon", *"peer-2", shows="Open peer-2")
        assert "Drain" not in screen(app) and "Remove" not in screen(app)
        assert not client.asked

    play(healthy_events(), story, client=client, readonly=True)


def test_an_action_in_a_recording_says_that_there_is_no_cluster() -> None:
    """Goal: in a recording an action says that there is no cluster."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("2", "X")
        await tell(app, pilot)
        assert NO_CLUSTER in screen(app)

    play(healthy_events(), story, size=(120, 30))


def test_the_dialog_fits_a_small_terminal_without_unicode() -> None:
    """Goal: the dialog works without Unicode, and its buttons fit a small terminal."""

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await opened(app, pilot, "2", "down", "X", shows="Type peer-2")
        await until(pilot, lambda: "It moves" in screen(app))
        assert screen(app).isascii() and "Cancel" in screen(app) and "Remove" in screen(app)

    play(healthy_events(), story, client=Obeying(), unicode=False, size=(45, 14))


@pytest.mark.parametrize("name", ["pause", "resume"])
def test_a_refused_command_to_one_peer_does_not_speak_of_all(name: str) -> None:
    """Goal: the client's prefix, in which "all" means the workers, is left out for one peer as for all peers."""
    error = Conflict(f"{name} all: not now")  # as the client says it
    for peer in (Mock(id=TWO), None):
        assert refusal(ACTIONS[name], peer, error) == "not now"
