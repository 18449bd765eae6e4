"""The Ring page, drawn from prepared answers."""

import json

from peer.health.status.standing import with_standing
from tests.support.console.browser import browsers, page_without_peer, until
from tests.support.status.busy_join import busy_join
from tui.model import PEER_COLOURS

COLOURS = "all => all.map(one => one.style.getPropertyValue('--peer'))"
SHOW = """async (told) => {
  (await import("/link/events.js")).states.value = JSON.parse(told);
  document.body.replaceChildren((await import("/control/ring/map.js")).ringPage());
}"""
BADGE = "async () => (await import('/control/control.js')).alarms()"


def test_a_join_among_peers_that_catch_up_is_drawn_as_a_move_unless_data_is_damaged() -> None:
    cluster, ring = busy_join()
    with browsers() as browser:
        page = page_without_peer(browser)
        page.evaluate(SHOW, json.dumps({"cluster": cluster, "ring": ring}))
        until(page, "4,096 degraded, with 3 of 3 owners up, 3 unconfirmed", ".legend")
        assert "are not confirmed yet" in until(page, "nas-1-disk2 (hangs at times): its copies", ".reasons")
        assert (page.locator(".cells.moving").count(), page.locator(".cells.degraded").count()) == (1, 0)

        cluster["verdict"], cluster["redundancy"] = "degraded", {"moving": True}
        page.evaluate(SHOW, json.dumps({"cluster": cluster, "ring": ring}))
        assert "unconfirmed" not in until(page, "3,072 moving to new owners", ".legend")
        until(page, "People go on working", ".changing")
        assert page.evaluate(BADGE) == ""

        cluster["reasons"] = [{"code": "chunks_damaged", "message": ""}]
        page.evaluate(SHOW, json.dumps({"cluster": cluster, "ring": ring}))
        until(page, "degraded", ".close-up")
        assert page.evaluate(BADGE) == "1"
        until(page, "unconfirmed", ".legend")

        cluster["nodes"][0] = dead = with_standing(busy_join()[0]["nodes"][0] | {"state": "dead"})
        page.evaluate(SHOW, json.dumps({"cluster": cluster, "ring": ring}))
        assert "People" not in until(page, f"Down: {dead['name']}.", ".changing")
        assert set(page.locator(".band.down").evaluate_all(COLOURS)) == {PEER_COLOURS[0]}
        assert set(page.locator(".band.held").evaluate_all(COLOURS)) == set(PEER_COLOURS[1:5])


def test_epochs_tell_a_drain_a_removal_and_an_abort_apart() -> None:
    steps = [
        ("final", {}),
        ("joint", {"draining": ["d"]}),
        ("final", {"aborted": True}),
        ("joint", {"draining": ["d"]}),
        ("final", {"draining": ["d"]}),
        ("joint", {}),
        ("final", {}),
        ("final", {}),
        ("joint", {"leaving": ["d"]}),
        ("final", {"leaving": ["d"]}),
        ("final", {"members": list("abc")}),
    ]
    usual = {"generation": 0, "members": list("abcd"), "replicas": 3, "draining": [], "leaving": []}
    epochs = [usual | {"number": number, "kind": kind} | more for number, (kind, more) in enumerate(steps)]
    cluster, ring = busy_join()
    with browsers() as browser:
        page = page_without_peer(browser)
        page.evaluate("epochs => { window.fetch = async () => Response.json({ epochs }) }", epochs)
        page.evaluate(SHOW, json.dumps({"cluster": cluster, "ring": ring}))
        until(page, "d left", ".epochs")
        assert page.locator(".epochs td:last-child").all_inner_texts()[::-1] == [
            "",
            "aborted before d drained",
            "d drained",
            "d came back into use",
            "a setting changed",
            "d gave up all data, to be removed",
            "d left",
        ]
