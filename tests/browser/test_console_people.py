"""Shares with people in the page, with real peers: the owner's dialog and list, and what recipients see and do."""

import zipfile
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.photos import photo
from tests.support.console.sharing import act, add, give, menu_of, press, show
from tests.support.console.steps import Owner, choose, upload
from tests.support.effort import only
from tests.support.waiting import wait_until

LIST = "virtual-list"


def keys(owner: Owner) -> list[str]:
    return [one["key"] for one in owner.call("GET", "/v1/buckets/<drive>/objects").json["objects"]]


def refusals(page: Page) -> list[str]:
    """Collects the requests of the page that are refused from now on."""
    found: list[str] = []
    page.on("response", lambda one: found.append(f"{one.status} {one.url}") if one.status >= 400 else None)
    return found


def test_a_folder_is_shared_viewed_edited_and_taken_back(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, _ = Owner(cluster, hers, "people-ann"), Owner(cluster, his, "people-bob")
        ann.store("Home/Trip/Day 1/sea.jpg", "Home/sea-tax.jpg", body=photo(40, 30))
        ann.store("Home/Trip/plan.txt")
        show(hers, f"{ann.drive}/Home/", "Trip")
        act(hers, "Trip", "Share")
        add(hers, "people-bob")
        until(hers, "people-bob", ".holders")

        refused = refusals(his)
        his.get_by_role("link", name="Shared with me").click()
        his.get_by_role("link", name="Trip").click()
        until(his, "plan.txt", LIST)
        assert his.inner_text(".crumbs").strip() == "Trip"
        assert menu_of(his, "plan.txt") == ["Open", "Download", "Copy to…"]
        his.keyboard.press("Escape")
        choose(his, "plan.txt")
        until(his, "people-ann shares this with you", "aside")
        expect(his.get_by_role("button", name="Upload")).to_have_count(0)
        expect(his.get_by_role("button", name="Share", exact=True)).to_have_count(0)
        his.get_by_role("searchbox").fill("sea")
        assert "tax" not in until(his, "sea.jpg", LIST)

        with hers.expect_response(lambda one: one.request.method == "PATCH"):
            hers.get_by_label("What people-bob can do").select_option("edit")
        his.get_by_role("link", name="Shared with me").click()
        until(his, "you can edit")
        his.get_by_role("link", name="Trip").click()
        (tmp_path / "mine.txt").write_text("mine")
        upload(his, tmp_path / "mine.txt")
        until(his, "mine.txt", LIST)
        act(his, "plan.txt", "Delete")
        press(his, "Delete")
        assert "Undo" not in until(his, "” deleted", ".toasts")
        assert keys(ann) == [
            "Home/Trip/",
            "Home/Trip/Day 1/sea.jpg",
            "Home/Trip/mine.txt",
            "Home/sea-tax.jpg",
        ]
        assert not refused

        press(hers, "Stop sharing with people-bob")
        expect(hers.locator(".holders li")).to_have_count(0)
        his.evaluate("location.hash += 'Day 1/'")  # not a click: the page may have noticed already
        until(his, "“Trip” is no longer shared with you", "main")


@pytest.mark.parametrize("how", only(["delete"], ["move"]))
def test_a_shared_folder_that_is_emptied_in_the_page_stays_shared(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path, how: str
) -> None:
    """Goal: it gets a marker of a client, which the sweep leaves. An editor deletes its file; the owner moves a folder."""
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, f"{how}-ann"), Owner(cluster, his, f"{how}-bob")
        ann.store("Trip/Day 1/a.txt")
        give(ann, prefix="Trip/", user=bob.name, edit=True)
        if how == "delete":
            show(his, f"{ann.drive}/Trip/Day 1/", "a.txt")
            act(his, "a.txt", "Delete")
            press(his, "Delete")
            until(his, "” deleted", ".toasts")
        else:
            show(hers, f"{ann.drive}/Trip/", "Day 1")
            act(hers, "Day 1", "Move to…")
            hers.get_by_role("treeitem", name="My files").click()
            press(hers, "Move")
            until(hers, "will no longer see")
            press(hers, "Continue")
            until(hers, "moved", ".toasts")
        assert ann.call("PUT", "/v1/buckets/<drive>/objects/Trip/", b"", If_None_Match="*").status == 412
        show(his, f"{ann.drive}/Trip/", "Trip")
        (tmp_path / "b.txt").write_text("b")
        upload(his, tmp_path / "b.txt")
        until(his, "b.txt", LIST)
        assert bob.call("GET", f"/v1/buckets/{ann.drive}/objects/Trip/b.txt").body == b"b"


@pytest.mark.slow
def test_an_editor_organises_and_the_owner_is_warned(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "people-cat"), Owner(cluster, his, "people-dan")
        ann.store("Home/Trip/a.txt", "Home/Trip/b.txt", "Home/diary.txt", "Home/list.txt")
        trip = give(ann, prefix="Home/Trip/", user=bob.name, edit=True)
        give(ann, key="Home/list.txt", user=bob.name, edit=True)

        refused = refusals(his)
        show(his, f"{ann.drive}/Home/Trip/", "a.txt")
        his.get_by_role("button", name="New folder").click()
        his.get_by_label("Name", exact=True).fill("Inner")
        press(his, "Create")
        act(his, "a.txt", "Rename")
        his.get_by_label("Name", exact=True).fill("c.txt")
        press(his, "Rename")
        until(his, "is now called", ".toasts")
        act(his, "b.txt", "Move to…")
        assert until(his, "Inner", ".tree").split() == ["Trip", "Inner"]
        his.get_by_role("treeitem", name="Inner").click()
        press(his, "Move")
        until(his, "moved", ".toasts")
        act(his, "c.txt", "Copy to…")
        his.get_by_role("treeitem", name="My files").click()
        press(his, "Copy")
        until(his, "copied", ".toasts")
        assert keys(bob) == ["c.txt"]
        (tmp_path / "large.bin").write_bytes(bytes(40 * 2**20))
        upload(his, tmp_path / "large.bin")
        wait_until(lambda: "Home/Trip/large.bin" in keys(ann), "the large file is stored")

        his.get_by_role("link", name="Shared with me").click()
        with his.expect_download() as saved:
            his.get_by_role("button", name="Download Trip").click()
        assert "Trip/Inner/b.txt" in zipfile.ZipFile(saved.value.path()).namelist()
        (tmp_path / "new.txt").write_text("milk and bread")
        with his.expect_file_chooser() as chooser:
            his.get_by_role("button", name="Replace list.txt").click()
        chooser.value.set_files(tmp_path / "new.txt")
        press(his, "Replace")
        path = "/v1/buckets/<drive>/objects/Home/list.txt"
        wait_until(lambda: ann.call("GET", path).body == b"milk and bread", "the file is replaced")
        his.get_by_role("button", name="list.txt", exact=True).click()
        until(his, "milk and bread", ".viewer")
        his.reload()
        his.wait_for_selector(".viewer")
        until(his, "milk and bread", ".viewer")
        assert not refused

        show(his, f"{ann.drive}/Home/Trip/Inner/", "b.txt")
        show(hers, f"{ann.drive}/Home/", "Shared")
        hers.locator(".row", has_text="diary.txt").drag_to(hers.locator(".row", has_text="Trip"))
        until(hers, "people-dan, with whom “Trip” is shared, will see “diary.txt”.")
        press(hers, "Cancel")
        act(hers, "Trip", "Delete")
        until(hers, "Sharing “Trip” with people-dan ends.")
        press(hers, "Cancel")
        act(hers, "Trip", "Rename")
        hers.get_by_label("Name", exact=True).fill("Norway")
        press(hers, "Rename")
        until(hers, "is now called", ".toasts")
        until(his, "Norway", "main")
        until(his, "b.txt", LIST)

        act(his, "b.txt", "Delete")
        assert ann.call("PATCH", f"/v1/shares/{trip}", b'{"edit": false}').status == 200
        press(his, "Delete")
        until(his, "You can now only view “Norway”.", ".toasts")


@pytest.mark.slow
def test_a_refusal_is_explained_if_the_page_already_knows_that_editing_has_ended(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "people-uma"), Owner(cluster, his, "people-vic")
        ann.store("Trip/a.txt")
        trip = give(ann, prefix="Trip/", user=bob.name, edit=True)
        show(his, f"{ann.drive}/Trip/", "a.txt")
        act(his, "a.txt", "Delete")
        until(his, "This deletes for everyone")
        assert ann.call("PATCH", f"/v1/shares/{trip}", b'{"edit": false}').status == 200
        his.get_by_role("button", name="New folder", include_hidden=True).wait_for(state="hidden")
        press(his, "Delete")
        until(his, "You can now only view “Trip”.", ".toasts")


@pytest.mark.slow
def test_an_editors_refused_upload_takes_no_room(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "people-eve"), Owner(cluster, his, "people-fay")
        ann.store("Trip/a.txt")
        give(ann, prefix="Trip/", user=bob.name, edit=True)
        assert (
            cluster.call("PATCH", f"/v1/tenants/{ann.name}", b'{"limits": {"bytes": 20000000}}').status == 200
        )
        wait_until(lambda: ann.call("GET", "/v1/usage").json["tenants"][0]["max_bytes"], "the quota is known")
        show(his, f"{ann.drive}/Trip/", "a.txt")
        (tmp_path / "large.bin").write_bytes(bytes(25_000_000))
        upload(his, tmp_path / "large.bin")
        until(his, "1 file not stored", ".tray")
        assert ann.call("GET", "/v1/buckets/<drive>/uploads").json["uploads"] == []


@pytest.mark.slow
def test_details_do_not_act_on_an_earlier_selection(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        ann = Owner(cluster, page, "people-gus")
        ann.store("Tax/a.txt", "Trip/b.txt")
        show(page, f"{ann.drive}/", "Trip")
        choose(page, "Tax")
        until(page, "Tax", "aside h2")
        press_at_once = """async row => {
            const {x, y} = [...document.querySelectorAll("aside button")]
                .find(one => one.innerText === "Share").getBoundingClientRect();
            await row.click();
            document.elementFromPoint(x + 9, y + 9).closest("button")?.click();
        }"""
        page.locator(".row", has_text="Trip").evaluate(press_at_once)
        until(page, "Trip", "aside h2")
        expect(page.locator("dialog")).to_have_count(0)
        page.locator("aside").get_by_role("button", name="Share", exact=True).click()
        until(page, "Share “Trip”", "dialog")


@pytest.mark.slow
def test_a_photo_that_is_taken_back_says_so(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "people-hal"), Owner(cluster, his, "people-ida")
        ann.store("Trip/sea.jpg", body=photo(40, 30))
        trip = give(ann, prefix="Trip/", user=bob.name)
        his.set_viewport_size({"width": 390, "height": 844})
        his.add_init_script("window.setInterval = () => 0")  # the page does not find out by itself
        show(his, f"{ann.drive}/Trip/", "sea.jpg")
        assert ann.call("DELETE", f"/v1/shares/{trip}").status < 300
        choose(his, "sea.jpg")
        until(his, "“Trip” is no longer shared with you", "main")
        expect(his.locator(".viewer")).to_have_count(0)


@pytest.mark.slow
def test_drives_and_groups_of_one_name_are_told_apart(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "people-jo"), Owner(cluster, his, "people-kai")
        assert ann.call("PUT", "/v1/buckets/people-restored", b'{"title": "My files"}').status < 300
        ann.store("Trip/a.txt")
        for tenant in (ann.name, bob.name):
            assert (
                cluster.call("PUT", f"/v1/groups/kids?tenant={tenant}", b'{"policies": ["readwrite"]}').status
                == 200
            )
            give(ann, prefix="Trip/", group=f"{tenant}/kids")
        show(hers, "~links", "Group people-kai/kids")
        until(hers, "Group kids")
        show(hers, "~storage", "My files (people-restored)")
        until(hers, f"My files ({ann.drive})", "main")
        rail, entry = hers.locator(".rail"), hers.locator(".rail a", has_text=ann.drive)
        right = "one => one.getBoundingClientRect().right"
        assert entry.evaluate(right) <= rail.evaluate(right), "a long title is shortened"


@pytest.mark.slow
def test_escape_leaves_a_cleared_search_and_the_total_follows_the_list(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        ann = Owner(cluster, page, "people-lea")
        ann.store("sea.txt")
        show(page, f"{ann.drive}/", "sea.txt")
        page.get_by_role("searchbox").fill("sea")
        until(page, "“sea”", ".crumbs")
        ann.store("large.bin", body=bytes(3 << 20))
        page.get_by_role("searchbox").fill("")
        page.keyboard.press("Escape")
        page.get_by_role("button", name="Upload", exact=True).first.wait_for()
        until(page, "3.0 MiB in all", "aside")


@pytest.mark.slow
def test_the_list_of_uploads_says_what_became_of_the_share(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    file = tmp_path / "mine.txt"
    file.write_text("mine")
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "people-max"), Owner(cluster, his, "people-ned")
        ann.store("Trip/a.txt", "Work/a.txt")
        held: list[Route] = []
        his.context.route("**/upload?*", lambda route: held.append(route))
        for folder, method, body, words in (
            ("Trip", "DELETE", b"", "“Trip” is no longer shared with you."),
            ("Work", "PATCH", b'{"edit": false}', "You can now only view “Work”."),
        ):
            share = give(ann, prefix=f"{folder}/", user=bob.name, edit=True)
            show(his, f"{ann.drive}/{folder}/", "a.txt")
            upload(his, file)
            wait_until(lambda: his.locator(".tray").is_visible() and held, "the file is on its way")
            assert ann.call(method, f"/v1/shares/{share}", body).status < 300
            his.get_by_role("link", name="My files").first.click()  # an ended share has no list
            held.pop().continue_()
            until(his, words, ".tray .wrong")
        assert keys(ann) == ["Trip/", "Trip/a.txt", "Work/", "Work/a.txt"]


@pytest.mark.slow
def test_a_group_sees_pictures_on_a_phone_while_a_peer_dies(browser: Browser, tmp_path: Path) -> None:
    with (
        ClusterWorld(tmp_path / "peers") as world,
        page_of(browser, world.api_url()) as hers,
        page_of(browser, world.api_url()) as his,
    ):
        ann, _ = Owner(world, hers, "ann"), Owner(world, his, "bob")
        assert world.call("PUT", "/v1/groups/family?tenant=bob", b'{"policies": ["readwrite"]}').status == 200
        assert world.call("PATCH", "/v1/users/bob", b'{"groups": ["family"]}').status == 200
        ann.store(*(f"Trip/{number}.jpg" for number in range(6)), body=photo(400, 300))
        for page in (hers, his):
            page.set_viewport_size({"width": 390, "height": 844})
        show(hers, f"{ann.drive}/", "Trip")
        world.kill(0)

        act(hers, "Trip", "Share")
        add(hers, "nobody")
        expect(hers.get_by_role("alert")).to_contain_text("nobody")
        hers.get_by_label("Share with", exact=True).select_option("group")
        hers.get_by_label("Name of the group").fill("bob/family")
        press(hers, "Add")
        until(hers, "Group bob/family", ".holders")
        assert not violations(hers)
        press(hers, "Done")

        his.locator(".tabs").get_by_role("link", name="Shared").click()
        until(his, "From ann")
        assert not violations(his)
        his.get_by_role("link", name="Trip").click()
        wait_until(lambda: his.locator(".thumbnail img").count() == 6, "thumbnails")
        his.locator(LIST).get_by_text("1.jpg").click()
        his.wait_for_selector(".viewer img")
        assert not violations(his)

        hers.get_by_role("link", name="Drives").click()
        hers.get_by_role("link", name="Shared by me").click()
        until(hers, "Group bob/family")
        assert not violations(hers)
        hers.get_by_role("button", name="Stop sharing with Group bob/family").click()
        until(his, "“Trip” is no longer shared with you", "main")
        expect(his.locator(".viewer")).to_have_count(0)
