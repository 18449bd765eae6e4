"""No confusion of names deletes a file (DAVNAME-3, DAVNAME-4)."""

from contextlib import closing

import pytest

from atoll.errors import Full
from tests.support.dav.drives import FINDER, keys, names_in, store
from tests.support.dav.inside import InsideDav

NFC, NFD = "caf\u00e9", "cafe\u0301"


@pytest.mark.parametrize(("stored", "other"), [(NFC, NFD), (NFD, NFC)])
@pytest.mark.parametrize("below", ["", "/x"])
@pytest.mark.parametrize("method", ["HEAD", "PUT"])
def test_a_file_that_was_found_twice_is_not_deleted_as_a_duplicate(dav, stored, other, below, method):
    store(dav, stored + below, "ü")
    assert dav.ask(method, f"box/{other}{below}").status < 300
    for path in (stored + below, other + below, stored):
        answer = dav.ask("DELETE", f"box/{path}")
        assert answer.status == 409 and b"two Unicode forms" in answer.body
    assert dav.ask("DELETE", "box/ü").status == 204
    assert keys(dav) == [stored + below]
    assert dav.ask("DELETE", f"box/{stored}", key=dav.key_of(dav.ann)).status == 204


def test_every_peer_refuses_for_a_day():
    with closing(InsideDav(3)) as dav:
        store(dav, NFD)
        assert dav.ask("PROPFIND", f"box/{NFC}", depth="0").status == 207
        for hours, status in ((23, 409), (25, 204)):
            for peer in dav.world.peers:
                peer.env.skew_s = hours * 3600
            assert dav.ask("DELETE", f"box/{NFD}", at=2).status == status


@pytest.mark.parametrize("agent", [FINDER, "App/1"])
def test_a_device_that_keeps_to_one_form_deletes(dav, agent):
    store(dav, NFC)
    assert [dav.ask(method, f"box/{NFD}", user_agent=agent).status for method in ("GET", "DELETE")] == [
        200,
        204,
    ]
    assert keys(dav) == []


def test_exact_names_of_both_forms_are_deleted(dav):
    store(dav, NFC, NFD, "a", "a/x")
    assert [dav.ask("DELETE", f"box/{name}").status for name in (NFC, NFD, "a", "a/")] == [204] * 4
    assert keys(dav) == []


@pytest.mark.parametrize("method", ["DELETE", "MOVE"])
@pytest.mark.parametrize(
    ("first", "twin"), [(NFD, NFC), (f"{NFD}/x", f"{NFC}/x"), (NFD, f"{NFC}/x"), ("a", "a/x")]
)
def test_a_repeated_request_spares_the_twin(dav, method, first, twin):
    store(dav, first, twin)
    done, again = (
        dav.ask(method, f"box/{first.removesuffix('/x')}", destination="/dav/box/z") for _ in range(2)
    )
    assert done.status < 300 and again.status in (404, 409)
    assert twin in keys(dav) and first not in keys(dav)


@pytest.mark.parametrize("agent", [FINDER, "App/1"])
@pytest.mark.parametrize("method", ["DELETE", "MOVE"])
def test_a_save_by_a_temporary_file_spares_the_twin(dav, method, agent):
    store(dav, NFC, NFD, "new")
    assert dav.ask(method, f"box/{NFD}", destination="/dav/box/old", user_agent=agent).status < 300
    assert dav.ask("MOVE", "box/new", destination="/dav/box/cafe%CC%81", user_agent=agent).status == 201
    assert [dav.ask("GET", f"box/{name}").body.decode() for name in (NFC, NFD)] == [NFC, "new"]


def test_a_save_spares_the_folder_of_the_same_name(dav):
    store(dav, "a", "a/x", "new")
    assert dav.ask("DELETE", "box/a").status == 204
    assert dav.ask("MOVE", "box/new", destination="/dav/box/a").status == 409
    assert keys(dav) == ["a/x", "new"]


@pytest.mark.parametrize(("agent", "status"), [("App/1", 409), ("App/1 CFNetwork/1 Darwin/24", 204)])
def test_a_rename_does_not_delete_its_listed_source_as_the_destination(dav, agent, status):
    store(dav, NFC)
    assert names_in(dav, "box", user_agent=agent) == [NFC]
    assert dav.ask("DELETE", f"box/{NFD}", user_agent=agent).status == status


def test_without_room_for_notes_exact_names_and_downloads_work(dav, monkeypatch):
    async def full(*_):
        raise Full("no room")

    store(dav, NFC)
    monkeypatch.setattr(dav.accounts.tables.tries, "change", full)
    assert [dav.ask(method, f"box/{NFD}").status for method in ("GET", "HEAD")] == [200, 507]
    assert [dav.ask(method, f"box/{NFC}").status for method in ("GET", "DELETE")] == [200, 204]
