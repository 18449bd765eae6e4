"""Renames and moves in the page, with real peers."""

import json
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.held_moves import held, world_with_held_moves
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import load_rest, page_of, until, violations
from tests.support.console.steps import Owner, choose, submit_sign_in
from tests.support.s3.world import boto
from tests.support.waiting import wait_until

OBJECTS = "/v1/buckets/<drive>/objects"
PHOTOS = [f"IMG_{number:02}.txt" for number in range(20)]


def store(owner: Owner, page: Page, *keys: str, body: bytes = b"x") -> None:
    owner.store(*keys, body=body)
    page.reload()
    until(page, keys[0].partition("/")[0], "virtual-list")
    load_rest(page)


def listed(owner: Owner) -> dict[str, dict]:
    return {one["key"]: one for one in owner.call("GET", OBJECTS).json["objects"]}


def rename(page: Page, old: str, new: str) -> None:
    choose(page, old)
    page.keyboard.press("F2")
    page.get_by_label("Name", exact=True).fill(new)
    page.keyboard.press("Enter")


def cut_off(page: Page, after: int) -> None:
    """Have the page move the files itself, and let so many of its requests reach the peers."""
    for path in ("**/v1/moves", "**/v1/moves/preview"):
        page.route(
            path,
            lambda route: (
                route.fulfill(status=403, json={}) if route.request.method == "POST" else route.continue_()
            ),
        )
    passed: list[Route] = []

    def decide(route: Route) -> None:
        passed.append(route)
        route.continue_() if len(passed) <= after else route.abort()

    page.route("**/move", decide)


def test_a_renamed_folder_keeps_times_versions_and_its_link_in_a_full_drive(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-ann")
        store(owner, page, "Photos/return.txt", body=b"first")
        store(owner, page, "Photos/return.txt", "Photos/2025/big.bin", body=bytes(100_000))
        share = json.dumps({"bucket": owner.drive, "prefix": "Photos/"}).encode()
        link = "/s/" + owner.call("POST", "/v1/shares", share).json["url"].partition("/s/")[2]
        limit = json.dumps({"limits": {"bytes": 200_005}}).encode()
        assert cluster.call("PATCH", f"/v1/buckets/{owner.drive}", limit).status == 200
        wait_until(lambda: owner.call("PUT", f"{OBJECTS}/more", b"x").status == 403, "the drive is full")
        before = listed(owner)

        for old, new in (("Photos", "Pictures"), ("Pictures", "Albums")):
            rename(page, old, new)
            until(page, f"is now called “{new}”", ".toasts")
        after = listed(owner)
        for name in ("return.txt", "2025/big.bin"):
            assert after[f"Albums/{name}"]["stored"] == before[f"Photos/{name}"]["modified"]
        versions = owner.call("GET", "/v1/buckets/<drive>/versions").json["versions"]
        assert sum(one["size"] for one in versions) == 200_005
        assert cluster.call("GET", f"{link}/return.txt", authorised=False).body == bytes(100_000)
        assert cluster.call("PATCH", f"/v1/buckets/{owner.drive}", b'{"limits": {"bytes": 0}}').status == 200
        wait_until(
            lambda: owner.call("PUT", f"{OBJECTS}/Photos/private", b"x").status == 200, "there is room"
        )
        assert cluster.call("GET", f"{link}/private", authorised=False).status == 404

        page.evaluate(f"location.hash = '#/{owner.drive}/Albums/'")
        choose(page, "return.txt")
        until(page, "as Photos/return.txt", "aside")
        assert not violations(page)
        page.get_by_role("button", name="This version").click()
        page.get_by_role("menuitem", name="Restore").click()
        until(page, "Visible to whoever has the link", "dialog")
        page.get_by_role("button", name="Continue").click()
        until(page, "is restored", ".toasts")
        assert owner.call("GET", f"{OBJECTS}/Albums/return.txt").body == b"first"
        page.get_by_role("link", name="Deleted").click()
        until(page, "no deleted files", "main")


@pytest.mark.slow
@pytest.mark.parametrize("hours", [0, -2, 2])
def test_an_interrupted_move_is_finished_at_the_next_visit_and_leaves_newer_files(
    cluster: ClusterWorld, browser: Browser, hours: int
) -> None:
    """Goal: also if the browser's clock is wrong by so many hours."""
    with page_of(browser, cluster.api_url()) as page:
        page.add_init_script(f"{{ const now = Date.now; Date.now = () => now() + {hours} * 3600e3; }}")
        owner = Owner(cluster, page, f"moves-bob{hours}")
        store(owner, page, *(f"Photos/{name}" for name in PHOTOS))
        cut_off(page, after=7)
        rename(page, "Photos", "Albums")
        until(page, "continues as soon as it can", ".toasts")
        page.goto("about:blank")
        page.unroute("**/move")
        assert {key.partition("/")[0] for key in listed(owner)} == {"Photos", "Albums"}
        assert owner.call("PUT", f"{OBJECTS}/Photos/new.txt", b"x").status == 200
        page.goto(cluster.api_url())
        until(page, "“Photos/new.txt” was stored", ".toasts")
        assert list(listed(owner)) == [*(f"Albums/{name}" for name in PHOTOS), "Photos/new.txt"]
        assert not [name for name in page.evaluate("Object.keys(localStorage)") if "mov" in name]


@pytest.mark.slow
def test_a_move_goes_on_by_itself_after_an_outage_and_can_be_taken_back_if_it_is_refused_half_way(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-cid")
        store(owner, page, *(f"Photos/{name}" for name in PHOTOS))
        cut_off(page, after=7)
        rename(page, "Photos", "Albums")
        until(page, "continues as soon as it can", ".toasts")
        page.unroute("**/move")
        assert " moved now" in until(page, "The interrupted move of “Photos” is finished", ".toasts")
        assert list(listed(owner)) == [f"Albums/{name}" for name in PHOTOS]

        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject"}
        policy = {"Statement": [deny | {"Resource": f"arn:aws:s3:::{owner.drive}/Albums/{PHOTOS[-1]}"}]}
        setting = json.dumps({"policy": json.dumps(policy)}).encode()
        assert owner.call("PUT", "/v1/buckets/<drive>/policy", setting).status == 200
        rename(page, "Albums", "Films")
        until(page, "Only a part of “Albums” has moved", "body")
        assert not violations(page)
        until(page, "Albums", "virtual-list")
        page.get_by_role("button", name="Continue").click()
        until(page, "moved back", ".toasts")
        page.locator("virtual-list").get_by_text("Films").wait_for(state="detached")
        assert list(listed(owner)) == [f"Albums/{name}" for name in PHOTOS]


@pytest.mark.slow
def test_a_folder_with_a_locked_file_is_not_moved_and_the_tree_is_in_natural_order(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-dan")
        store(owner, page, "Tax 1/a.txt", "Tax 10/a.txt", "Tax 2/a.txt", "Tax 3/a.txt")
        assert (
            owner.call("PUT", "/v1/buckets/<drive>/lock", b'{"mode": "governance", "days": 1}').status == 200
        )
        store(owner, page, "Tax 2/z.txt")
        before = listed(owner)
        choose(page, "Tax 2")
        page.keyboard.press("Control+k")
        page.keyboard.type("move")
        page.keyboard.press("Enter")
        assert until(page, "Tax 10", ".tree").split("\n")[1:] == ["Tax 1", "Tax 3", "Tax 10"]
        page.locator(".tree").get_by_text("Tax 10").click()
        page.get_by_role("button", name="Move", exact=True).click()
        until(page, "“Tax 2/z.txt” is locked until", ".toasts")
        assert listed(owner) == before


@pytest.mark.slow
def test_an_old_version_without_an_id_is_not_mistaken_for_the_file_that_has_replaced_it(
    cluster: ClusterWorld, browser: Browser
) -> None:
    def keep(state: str) -> None:
        asked = json.dumps({"versioning": state}).encode()
        assert owner.call("PUT", "/v1/buckets/<drive>/versioning", asked).status == 200

    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-eve")
        keep("suspended")
        owner.call("PUT", f"{OBJECTS}/a.txt", b"old")
        keep("enabled")
        store(owner, page, "a.txt")
        choose(page, "a.txt")
        page.get_by_role("button", name="This version").click()
        page.get_by_role("menuitem", name="Delete forever").click()
        keep("suspended")
        owner.call("PUT", f"{OBJECTS}/a.txt", b"new")
        page.get_by_role("button", name="Delete forever").click()
        until(page, "so it stays")
        assert owner.call("GET", f"{OBJECTS}/a.txt").body == b"new"


@pytest.mark.slow
def test_a_folder_is_not_moved_up_over_its_own_files(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-fay")
        store(owner, page, "a/a/x.txt", "a/a/a/x.txt")
        before = listed(owner)
        page.evaluate(f"location.hash = '#/{owner.drive}/a/'")
        until(page, "a", ".crumbs")
        page.locator("#row-0").click()
        page.keyboard.press("Control+k")
        page.keyboard.type("move")
        page.keyboard.press("Enter")
        page.locator(".tree").get_by_role("treeitem").first.click(position={"x": 80, "y": 10})
        page.get_by_role("button", name="Move", exact=True).click()
        page.get_by_role("button", name="Continue").click()
        until(page, "Rename it first", ".toasts")
        assert listed(owner) == before


@pytest.mark.slow
def test_a_rename_asks_before_it_ends_what_an_acl_made_public(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-gus")
        key = owner.call("POST", "/v1/keys", b"{}").json
        s3 = boto(cluster, key=(key["access_key"], key["secret_key"]))
        s3.put_object(Bucket=owner.drive, Key="open.txt", Body=b"x", ACL="public-read")
        store(owner, page, "other.txt")
        rename(page, "open.txt", "new.txt")
        until(page, "“open.txt” is no longer public afterwards")
        page.get_by_role("button", name="Continue").click()
        until(page, "is now called", ".toasts")
        assert "public" not in listed(owner)["new.txt"]


@pytest.mark.slow
def test_the_cluster_finishes_a_move_without_its_tab_and_its_peer(browser: Browser, tmp_path: Path) -> None:
    with world_with_held_moves(tmp_path) as world, page_of(browser, world.api_url(1), 390) as phone:
        with held(tmp_path):
            with page_of(browser, world.api_url()) as page:
                owner = Owner(world, page, "ann")
                store(owner, page, *(f"Photos/{name}" for name in PHOTOS))
                rename(page, "Photos", "Albums")
                until(page, "4 of 20", ".task")
            submit_sign_in(phone, "ann")
            until(phone, "4 of 20", ".task")
            expect(phone.locator("virtual-list").get_by_text("Moving")).to_have_count(2)
            phone.locator("virtual-list").get_by_text("Photos").click(modifiers=["Control"])
            phone.keyboard.press("Delete")
            until(phone, "is still running", ".toasts")
            assert not violations(phone)
            world.kill(0)
        until(phone, "“Photos” moved", ".toasts")
        phone.locator("virtual-list").get_by_text("Photos").wait_for(state="detached")
        assert list(listed(owner)) == [f"Albums/{name}" for name in PHOTOS]


@pytest.mark.slow
def test_a_move_that_is_stopped_or_loses_its_session_says_so_and_can_be_finished(
    browser: Browser, tmp_path: Path
) -> None:
    with world_with_held_moves(tmp_path) as world, page_of(browser, world.api_url()) as page:
        owner = Owner(world, page, "ann")
        store(owner, page, *(f"Photos/{name}" for name in PHOTOS))
        with held(tmp_path):
            rename(page, "Photos", "Albums")
            until(page, "4 of 20", ".task")
            page.get_by_role("button", name="Stop").click()
            until(page, "You stopped it", "dialog")
            page.get_by_role("button", name="Continue").click()
            until(page, "4 of 16", ".task")
            page.get_by_role("button", name="Sign out").click()
            until(page, "stops the move", "dialog")
            page.locator("dialog").get_by_role("button", name="Sign out").click()
            until(page, "Sign in")
        page.route("**/v1/moves", lambda route: route.fulfill(json={"moves": []}))  # as before the move began
        with page.expect_response("**/v1/moves"):
            submit_sign_in(page, "ann")
        choose(page, "Albums")
        page.unroute("**/v1/moves")
        page.keyboard.press("Delete")
        until(page, "is not finished", ".toasts")
        until(page, "Partly moved", "virtual-list")
        page.get_by_role("button", name="Review").click()
        until(page, "the session or key that started it has ended", "dialog")
        page.get_by_role("button", name="Continue").click()
        until(page, "“Photos” moved", ".toasts")
        expect(page.get_by_role("button", name="Review")).to_have_count(0)
        assert list(listed(owner)) == [f"Albums/{name}" for name in PHOTOS]


@pytest.mark.slow
def test_a_move_warns_of_the_backup_is_one_request_and_can_be_undone(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-hal")
        store(owner, page, "Photos/a", "Photos/b")
        much = {"complete": True, "backup_bytes": 3 << 30, "locked": None}
        page.route("**/moves/preview", lambda route: route.fulfill(json=much))
        page.route("**/move", lambda route: route.abort())  # of single files
        for button in ("Cancel", "Continue"):
            rename(page, "Photos", "Albums")
            until(page, "The backup will send 3.0 GiB again")
            page.get_by_role("button", name=button).click()
        page.get_by_role("button", name="Undo").click()
        wait_until(lambda: list(listed(owner)) == ["Photos/a", "Photos/b"], "the move is undone")
        assert len(owner.call("GET", "/v1/moves").json["moves"]) == 2


@pytest.mark.slow
def test_a_move_names_what_it_could_not_move_and_can_be_taken_back(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "moves-ida")
        store(owner, page, "Photos/a", "Photos/b")
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject"}
        policy = {"Statement": [deny | {"Resource": f"arn:aws:s3:::{owner.drive}/Photos/b"}]}
        setting = json.dumps({"policy": json.dumps(policy)}).encode()
        assert owner.call("PUT", "/v1/buckets/<drive>/policy", setting).status == 200
        rename(page, "Photos", "Albums")
        assert "“Photos/b”: " in until(page, "1 of 2 files moved")
        assert not violations(page)
        page.get_by_role("button", name="Continue").click()
        until(page, "moved back", ".toasts")
        assert list(listed(owner)) == ["Photos/a", "Photos/b"]


@pytest.mark.slow
def test_a_rename_with_too_long_a_key_moves_nothing(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner, keys = Owner(cluster, page, "long-ann"), ["Trip/a", "Trip/" + "x" * 1018]
        owner.store(*keys)
        for why in ("Nothing was moved, because", "is too long"):
            page.reload()
            until(page, "Trip", "virtual-list")
            load_rest(page)
            choose(page, "Trip")
            page.keyboard.press("F2")
            page.get_by_label("Name", exact=True).fill("Journey")
            page.keyboard.press("Enter")
            until(page, why, ".toasts")
            assert page.locator(".toast").evaluate("toast => toast.scrollWidth <= toast.clientWidth")
            assert [
                one["key"] for one in owner.call("GET", "/v1/buckets/<drive>/objects").json["objects"]
            ] == keys
            for path in ("**/v1/moves", "**/v1/moves/preview"):  # now the page moves each file itself
                page.route(
                    path,
                    lambda route: route.fulfill(
                        status=403, json={"error": {"code": "AccessDenied", "message": "no"}}
                    ),
                )
