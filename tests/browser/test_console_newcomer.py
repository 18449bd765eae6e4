"""The first days with a new `atoll serve`, in the page."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Message
from playwright.sync_api import Browser, Page
from pyrage import x25519

from atoll.client import Client
from tests.support.api.webhook_world import Hook
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, submit_sign_in
from tests.support.faults.loop_disks import Shelf, cut_off
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def browser():
    with browsers("--ignore-certificate-errors") as one:
        yield one


@pytest.fixture
def mail_server():
    class Inbox(Message):
        def handle_message(self, message) -> None:
            mails.append((message["Subject"], message.get_payload(decode=True).decode()))

    mails: list[tuple[str, str]] = []
    controller = Controller(Inbox(), "127.0.0.1", free_port())
    controller.start()
    yield f"smtp://127.0.0.1:{controller.port}", mails
    controller.stop()


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).last.click()


def shows(page: Page, words: str) -> str:
    """Wait for the words. The screen must be accessible, and fit a phone."""
    text = until(page, words)
    for width in 390, 1440:
        page.set_viewport_size({"width": width, "height": 900})
        assert page.evaluate("document.documentElement.scrollWidth") <= width
    assert not violations(page)
    return text


def become_operator(page: Page, machine: Machine) -> None:
    assert str(machine.place) not in until(page, "atoll user create")
    command = (
        page.inner_text(".first-operator code").replace("NAME", "ann").replace("DIR", str(machine.disks[0]))
    )
    environment = {"ATOLL_PASSWORD": PASSWORD, "HOME": str(machine.place)}
    subprocess.run(
        [sys.executable, "-m", "tools.cli", *shlex.split(command)[1:]], env=environment, check=True
    )
    submit_sign_in(page, "ann")
    page.get_by_role("heading", name="Sign in").wait_for(state="detached")
    page.evaluate("location.hash = '#/~control'")
    until(page, "Can people work?")


def test_the_page_gives_the_command_for_the_first_operator(browser: Browser, tmp_path: Path) -> None:
    with MachineWorld(tmp_path, start=False) as world:
        machine = world.machines[0].start("--tls", "auto", "--registration", "off")
        wait_until(lambda: "ready: serving" in machine.log, "ready")
        url = machine.url.replace("http:", "https:")
        with page_of(browser, url) as page:
            assert "Operators make" not in shows(page, "--ca-file")
            become_operator(page, machine)
            shows(page, "sends no alerts")
            page.goto(f"{url}/#/~control/peers")
            page.get_by_text("Add a disk or a machine").click()
            shows(page, "master key, alerts and certificates")
        with page_of(browser, url) as page:
            wait_until(lambda: page.reload() and "Operators make" in until(page, "Sign in"), "it is gone")


@pytest.mark.slow
def test_no_device_is_told_to_install_the_authority(browser: Browser, tmp_path: Path) -> None:
    with MachineWorld(tmp_path, start=False) as world:
        machine = world.machines[0].start("--tls", "auto", "--registration", "off")
        wait_until(lambda: "ready: serving" in machine.log, "ready")
        with page_of(browser, url := machine.url.replace("http:", "https:")) as page:
            become_operator(page, machine)
            page.goto(f"{url}/#/")
            press(page, "Connect a phone or app")
            press(page, "Continue")
            text = shows(page, "Do not install a certificate")
            assert "public certificate" in text and "press Upload" in text and "ca.pem" not in text


def test_a_user_gets_an_invitation_a_bucket_and_a_key(browser: Browser, tmp_path: Path, mail_server) -> None:
    smtp, mails = mail_server
    with MachineWorld(tmp_path, start=False) as world, world.client() as root:
        machine = world.machines[0].start("--smtp", smtp).wait_ready()
        with page_of(browser, machine.url) as page:
            become_operator(page, machine)
            page.goto(f"{machine.url}/#/~control/people")
            press(page, "New user")
            page.get_by_label("Name", exact=True).fill("ben")
            page.get_by_label("E-mail", exact=True).fill("ben@example.org")
            press(page, "Create")
            until(page, "Send this link")
            assert not mails
            press(page, "Send it by mail")
            shows(page, "was mailed to ben")
            press(page, "Done")
            with page_of(browser, re.findall(r"\S+~invite\S+", mails[0][1])[0]) as his:
                his.get_by_label("Password", exact=True).fill(PASSWORD)
                press(his, "Open my account")
                until(his, "Upload")

            root.create_bucket("mine")
            page.goto(f"{machine.url}/#/~control/buckets")
            press(page, "New bucket")
            for name, tenant, words in (
                ("his", "bem", "no tenant"),
                ("mine", "ben", "mine exists already"),
                ("his", "ben", "Quota"),
            ):
                page.get_by_label("Name", exact=True).fill(name)
                page.get_by_label("Tenant", exact=True).fill(tenant)
                if name != "mine":  # which is refused while it is typed
                    press(page, "Create")
                shows(page, words)
            page.goto(f"{machine.url}/#/~control/people")
            press(page, "What to do with ben")
            page.get_by_role("menuitem", name="Access keys").click()
            shows(page, "has no access keys")
            press(page, "New key")
            page.get_by_label("It may").select_option("write")
            page.get_by_label("Where").select_option("his")
            press(page, "Create")
            shows(page, "The new key of ben")
            access, secret, *_ = page.locator("dialog .copyable code").all_inner_texts()
            with Client(machine.url, access_key=access, secret_key=secret) as ben:
                ben.put("his", "a", b"a")
            root.put("mine", "a", b"a")

        invite = ("user", "link", "cem", "--invite", "--mail")
        root.create_user("cem")
        assert "no e-mail address" in world.atoll(*invite).stderr
        root.change_user("cem", email="cem@example.org")
        assert world.atoll(*invite).returncode == 0
        assert [subject.split(" to ")[0] for subject, _ in mails] == ["You are invited"] * 2
        machine.stop()
        machine.start("--smtp", f"smtp://127.0.0.1:{free_port()}").wait_ready()
        refused = world.atoll(*invite)
        assert refused.returncode and "was not sent" in refused.stderr


def test_alerts_a_dead_disk_and_a_backup(browser: Browser, tmp_path: Path) -> None:
    with Hook() as hook, Shelf(tmp_path) as shelf, MachineWorld(tmp_path, 1, 3, start=False) as world:
        (machine,) = world.machines
        disk, usb = machine.disks[2], machine.new_disk(9)
        for path in disk, usb:
            shelf.new(path)
        machine.module = "tests.support.cluster.alert_world"
        machine.start("--alert", hook.url)
        world.wait_healthy()
        with page_of(browser, machine.url) as page:
            become_operator(page, machine)
            press(page, "Test…")
            hook.refuses = True
            press(page, "Send")
            assert "webhook at" not in shows(page, "not reached every receiver")
            hook.refuses = False
            press(page, "Send")
            until(page, "All receivers accepted")
            assert any("Trial" in got.body["title"] for got in hook.got)

            page.goto(f"{machine.url}/#/~control/peers/m1-disk3")
            press(page, "Replace…")
            assert "umount" not in shows(page, "This disk works")
            press(page, "Done")
            page.goto(f"{machine.url}/#/~control")
            hook.refuses = True
            cut_off(disk)
            shows(page, "has not reached 1 receiver")
            assert "webhook at" not in str(machine.json_of("/v1/cluster/log"))
            press(page, "Replace the disk…")
            assert f"umount {disk}" in shows(page, "To replace it")
            shelf.unmount(disk)
            shelf.new(disk)
            until(page, "is in use, and has its data")
            press(page, "Done")

            (usb / "atoll").mkdir()
            page.goto(f"{machine.url}/#/~control/backups")
            press(page, "Add a backup")
            page.get_by_label("Name", exact=True).fill("usb")
            page.get_by_label("Folder", exact=True).fill(str(usb / "atoll"))
            page.get_by_label("Use a key of age").check()
            page.get_by_label("Public key").fill(str(x25519.Identity.generate().to_public()))
            press(page, "Add")
            shows(page, "--from OLD-KIT")
