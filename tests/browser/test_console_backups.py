"""Backups in the control room, in a real browser that reaches the page without TLS, as on a LAN."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect
from pyrage import x25519

from atoll.client import Client
from tests.support.backup.drills import IMPATIENT, backed_up, site, succeed
from tests.support.cluster.patched import patched
from tests.support.cluster.steps import command
from tests.support.cluster.tools import MIB, content
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, submit_sign_in
from tests.support.faults.rot import rot_copies

HOST = "nas.test"
"""Browsers treat 127.0.0.1 as secure, but not a name for it."""


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with browsers(f"--host-resolver-rules=MAP {HOST} 127.0.0.1", "--no-proxy-server") as one:
        yield one


@contextmanager
def signed_in(
    browser: Browser, world: ClusterWorld, role: str, width: int = 1280, host: str = HOST
) -> Iterator[Page]:
    user = json.dumps({"name": f"the-{role}", "password": PASSWORD, "role": role}).encode()
    assert world.call("POST", "/v1/users", user).status == 201
    with page_of(browser, world.api_url().replace("127.0.0.1", host), width) as page:
        submit_sign_in(page, f"the-{role}")
        page.locator(".rail").wait_for(state="attached")
        yield page


def found(page: Page, words: str) -> list[str]:
    """Search the palette, which stays open."""
    page.keyboard.press("Escape")
    page.keyboard.press("Control+k")
    page.get_by_role("combobox", name="Go to, do, find").fill(words)
    return page.locator("#commands .name").all_inner_texts()


def go(page: Page, words: str) -> None:
    found(page, words)
    page.keyboard.press("Enter")


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).click()


def save_key(page: Page, folder: Path) -> Path:
    """Add stays disabled until the page has read the key back."""
    with page.expect_download() as download:
        press(page, "Save as a file")
    download.value.save_as(file := folder / download.value.suggested_filename)
    (other := folder / "other.key").write_text(f"{x25519.Identity.generate()}\n")
    page.get_by_label("Choose the saved file").set_input_files(other)
    until(page, "That is not this key", "dialog")
    expect(page.get_by_role("button", name="Add", exact=True)).to_be_disabled()
    page.get_by_label("Choose the saved file").set_input_files(file)
    until(page, "The key is saved", "dialog")
    return file


def paste(page: Page, within: str, world: ClusterWorld, folder: Path) -> None:
    """Select the command, have a shell split it, and run it with the files of `folder`."""
    # In one step, because the page may draw the command anew at any time.
    select = """selector => {
        const code = document.querySelector(selector);
        return code && (getSelection().selectAllChildren(code), getSelection().toString());
    }"""
    page.locator(selector := f"{within} .copyable code").wait_for()
    line = page.evaluate(select, selector)
    split = subprocess.check_output(["bash", "-c", f"printf '%s\\0' {line}"], text=True, cwd=folder)
    program, *words = split.split("\0")[:-1]
    assert program == "atoll"
    succeed(world, *(str(folder / one) if one.endswith((".key", ".json")) else one for one in words))


def test_the_saved_key_restores_and_no_request_holds_it(browser: Browser, tmp_path: Path) -> None:
    (disk := tmp_path / "Ann's  $disk").mkdir()
    with site(tmp_path / "site") as world, world.client() as client:
        client.create_bucket("photos")
        client.put("photos", "a b.jpg", b"a picture")
        with signed_in(browser, world, "operator") as page:
            sent: list[str] = []
            page.context.on("request", lambda one: sent.append(f"{one.url} {one.headers} {one.post_data}"))
            assert page.evaluate("crypto.subtle") is None
            assert found(page, "access key")[0] == "Access keys"
            assert found(page, "group")[0] == "Groups and policies"
            assert found(page, "backup")[0] == "Backups"
            go(page, "control room")
            page.get_by_role("link", name="Set up a backup").click()
            press(page, "Add a backup")
            page.get_by_label("Name", exact=True).fill("usb")
            page.get_by_label("Folder", exact=True).fill(str(disk))
            key = save_key(page, tmp_path)
            identity = key.read_text().splitlines()[-1]

            page.get_by_label("Use a key of age").check()
            page.get_by_label("Public key").fill(identity)
            press(page, "Add")
            until(page, "nothing was sent", "dialog")
            page.get_by_label("Make a new key").check()
            press(page, "Add")
            recipient = str(x25519.Identity.from_str(identity).to_public())
            until(page, recipient)
            backed_up(world)
            until(page, "Last compared")
            answer = world.json_of("/v1/backups")
            answer["backups"][0]["comparison"] = {"part": 0.42, "left_s": 1200}
            page.route("**/v1/backups", lambda route: route.fulfill(json=answer))
            until(page, "42 % done, about 20 min left")

            press(page, "Restore…")
            page.get_by_label("Path").fill("photos/a b.jpg")
            page.locator("dialog .copyable code", has_text="a b.jpg").wait_for()
            paste(page, "dialog", world, tmp_path)
            bucket = page.get_by_label("Into the bucket").get_attribute("placeholder")
            assert str(bucket).startswith("photos-restored-")
            assert world.call("GET", f"/v1/buckets/{bucket}/objects/a%20b.jpg").body == b"a picture"
        assert recipient in str(sent) and identity[16:].lower() not in str(sent).lower()


@pytest.mark.slow
def test_a_backup_to_a_store_is_added_checked_and_removed_while_a_peer_dies(
    browser: Browser, tmp_path: Path
) -> None:
    identity = x25519.Identity.generate()
    recipient = str(identity.to_public())
    (tmp_path / f"backup-{recipient[-6:]}.key").write_text(f"{identity}\n")
    with (
        site(tmp_path / "store") as store,
        site(tmp_path / "site", 3) as world,
        signed_in(
            browser, world, "operator", 390, "127.0.0.1"
        ) as page,  # only a peer's own address fails over
    ):
        access, secret = store.credentials
        (tmp_path / "keys.json").write_text(json.dumps({"access_key": access, "secret_key": secret}))
        with store.client() as there, world.client() as here:
            there.create_bucket("copy")
            here.create_bucket("photos")
            here.put("photos", "a.jpg", b"a picture")
        go(page, "backup")
        press(page, "Add a backup")
        page.get_by_label("An S3 store").check()
        page.get_by_label("Use a key of age").check()
        fields = {
            "Name": "offsite",
            "Days to keep old data": "90",
            "Address": f"{store.place(0).s3_url}/copy",
            "Access key": access,
            "Secret key": "wrong",
            "Public key": recipient,
        }
        for label, text in fields.items():
            page.get_by_label(label, exact=True).fill(text)
        page.get_by_label("Local").check()
        press(page, "Add")
        expect(page.get_by_role("alert")).to_be_visible()
        assert not world.json_of("/v1/backups")["backups"]
        assert not (wrong := violations(page)), wrong

        page.get_by_label("Secret key").fill(secret)
        world.kill(0)
        press(page, "Add")
        assert "90 days" in until(page, "Changes are copied as they happen", ".page-part")
        press(page, "Check…")
        page.get_by_label("Read everything back").check()
        press(page, "Check")
        until(page, "nothing wrong")
        assert not (wrong := violations(page)), wrong

        world.kill(1)
        assert "can take all copies" not in until(page, "The details cannot be read")
        world.restart(0)
        world.restart(1)
        press(page, "Restore…")
        page.get_by_label("only test the backup").check()
        paste(page, "dialog", world, tmp_path)
        press(page, "Done")
        store.kill(0)
        with world.client() as here:
            here.put("photos", "b.jpg", b"another")
        until(page, "Check that the target runs")
        press(page, "Remove…")
        until(page, "--from-credentials-file", "dialog")
        press(page, "Remove")
        until(page, "can take all copies")
        assert not world.json_of("/v1/backups")["backups"]


@pytest.mark.slow
def test_the_shown_command_mends_damage_and_a_viewer_only_looks(browser: Browser, tmp_path: Path) -> None:
    body = content(1, MIB)
    (disk := tmp_path / "disk").mkdir()
    with (
        site(tmp_path / "site") as world,
        world.client() as client,
        signed_in(browser, world, "operator") as page,
        signed_in(browser, world, "viewer") as viewer,
    ):
        refused: list[str] = []
        viewer.on("response", lambda one: one.status == 403 and refused.append(one.url))
        assert "Groups and policies" not in found(viewer, "group")
        go(viewer, "control room")
        assert "Set up a backup" not in until(viewer, "An operator can add a backup")

        client.create_bucket("photos")
        client.put("photos", "a.jpg", body)
        succeed(world, "backup", "add", "usb", "--to", str(disk), "--plain")
        backed_up(world)
        rot_copies(world, body[MIB // 3 :][:32], [0])
        command(world, "scrub/start")

        viewer.get_by_role("link", name="Look at the damage").click()
        assert "a.jpg" not in until(viewer, "An operator sees their names")
        until(viewer, "Backup usb")
        assert viewer.locator(".page button").count() == 0 and not refused

        go(page, "damaged")
        until(page, "photos/a.jpg")
        assert not (wrong := violations(page)), wrong
        paste(page, ".damaged", world, tmp_path)
        expect(page.locator(".damaged")).to_be_hidden()
        assert world.call("GET", "/v1/buckets/photos/objects/a.jpg").body == body


@contextmanager
def as_user(world: ClusterWorld, name: str) -> Iterator[Client]:
    with Client(world.api_url()) as client:
        client.sign_in(name, PASSWORD)
        yield client


@pytest.mark.slow
@pytest.mark.parametrize("deleted", [False, True])
def test_the_first_command_restores_a_file_as_its_user_names_it(
    browser: Browser, tmp_path: Path, deleted: bool
) -> None:
    """Goal: also if others have a drive of that title. The new drive is told apart, and is not the one that opens."""
    (disk := tmp_path / "disk").mkdir()
    with site(tmp_path / "site") as world, signed_in(browser, world, "user") as hers:
        until(hers, "Drop files here")
        with as_user(world, "the-user") as user, signed_in(browser, world, "operator") as page:
            (drive,) = (bucket.name for bucket in user.buckets())
            user.put(drive, "trip/hotel.pdf", b"booked")
            succeed(world, "backup", "add", "usb", "--to", str(disk), "--plain")
            backed_up(world)
            if deleted:
                user.delete(drive, "trip/hotel.pdf")
                assert world.call("PUT", "/v1/buckets/another", b'{"title": "My files"}').status == 201
                backed_up(world)
            go(page, "backup")
            press(page, "Restore…")
            page.get_by_label("Path").fill("Her files/trip/hotel.pdf")
            until(page, "No drive has this title", "dialog")
            page.get_by_label("Path").fill("My files/trip/hotel.pdf")
            if deleted:
                expect(page.locator("dialog .copyable")).to_have_count(0)
                page.get_by_label("Whose drive").select_option(label=f"the-user: My files ({drive})")
            assert not (wrong := violations(page)), wrong
            paste(page, "dialog", world, tmp_path)
            (new,) = (bucket.name for bucket in user.buckets() if bucket.name != drive)
            assert user.get(new, "trip/hotel.pdf").read() == b"booked"
            user.rename_bucket(drive, "Work")  # sorts after the new title
        hers.goto(hers.url.partition("#")[0])
        expect(hers).to_have_url(re.compile(f"#/{drive}/?$"))
        expect(hers.locator(".rail")).to_contain_text(re.compile(r"Restored \d+ [A-Z][a-z]{2}"))


@pytest.mark.slow
def test_a_user_who_is_created_again_is_offered_her_drives(browser: Browser, tmp_path: Path) -> None:
    with (
        site(tmp_path / "site") as world,
        world.client() as client,
        signed_in(browser, world, "operator") as page,
    ):
        client.create_user("ann")
        client.create_bucket("hers", tenant="ann")
        client.delete_user("ann")
        go(page, "users")
        press(page, "New user")
        page.get_by_label("Name", exact=True).fill("ann")
        press(page, "Create")
        page.get_by_role("checkbox", name="Give out this name again").check()
        press(page, "Create")
        expect(page.get_by_role("button", name="Give the drives back")).to_be_disabled()
        page.get_by_label("This is the same person").check()
        assert not (wrong := violations(page)), wrong
        press(page, "Give the drives back")
        until(page, "Invitation for ann")
        assert client.user("ann").tenant == "ann"


@pytest.mark.slow
def test_a_check_waits_for_its_target_and_damage_a_rotation_and_a_delay_are_shown(
    browser: Browser, tmp_path: Path
) -> None:
    def check() -> None:
        card.get_by_role("button", name="Check…").click()
        page.get_by_label("Read everything back").check()
        press(page, "Check")

    with (
        site(tmp_path / "site", environment=patched(tmp_path, IMPATIENT)) as world,
        world.client() as client,
        signed_in(browser, world, "operator") as page,
    ):
        client.create_bucket("photos")
        client.put("photos", "a.jpg", b"a picture")
        (disk := tmp_path / "usb").mkdir()
        succeed(world, "backup", "add", "usb", "--to", str(disk), "--plain")
        backed_up(world)
        go(page, "backup")
        card = page.get_by_role("region", name="Backup usb")
        state = card.locator("h2 .state")

        disk.rename(unplugged := tmp_path / "unplugged")
        check()
        expect(card).to_contain_text("Waits until the backup can use its target again")
        expect(state).to_have_text("failing")
        (spare := tmp_path / "spare").mkdir()
        succeed(world, "backup", "add", "spare", "--to", str(spare), "--plain")
        expect(state).to_have_text("away")
        expect(card).to_contain_text("while spare is up to date")
        unplugged.rename(disk)
        expect(card).to_contain_text("nothing wrong")

        (copy,) = disk.glob("photos/a.jpg@/*_content_*")
        copy.write_bytes(b"A PICTURE")
        check()
        expect(state).to_have_text("damaged")
        expect(card).to_contain_text("1 lost or damaged, 1 copied again")
        assert not (wrong := violations(page)), wrong

        succeed(world, "backup", "add", "spare", "--limit", "1kB")
        client.put("photos", "film", content(1, 4 * MIB))
        slowed = page.get_by_role("region", name="Backup spare")
        expect(slowed).to_contain_text(re.compile("late.*does not keep up.*--limit none.*1 item to go"))
        succeed(world, "backup", "add", "spare", "--limit", "none")
        expect(slowed.locator("h2 .state")).to_have_text("partial")
