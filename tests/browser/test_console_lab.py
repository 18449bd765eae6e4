"""The first minute: `atoll dev` prints a link that signs an operator in, who freezes a peer and brings it back."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.console.browser import PATIENCE_S, browsers, page_of, until, violations
from tests.support.effort import few
from tests.support.ports import free_base
from tests.support.waiting import wait_until


@contextmanager
def link_of_dev(data: Path, port: int = 0) -> Iterator[str]:
    """Run `atoll dev`; yield the link that it prints."""
    command = [
        sys.executable,
        "-m",
        "tools.cli",
        "dev",
        "--plain",
        "--data",
        str(data),
        "--port",
        str(port or free_base(3)),
    ]
    environment = os.environ | {"ATOLL_CONFIG_HOME": str(data.parent / "config"), "PYTHONUNBUFFERED": "1"}
    environment["ATOLL_PARTITION_POWER"] = str(few(8, 12))
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        try:
            assert process.stdout is not None
            lines = iter(process.stdout)
            yield next(found[0] for line in lines if (found := re.findall(r"http\S+/#/~in/\S+", line)))
        finally:
            process.terminate()
            process.communicate()


def test_the_link_of_dev_signs_in_once_and_lets_an_operator_break_and_restore_peers(tmp_path: Path) -> None:
    """Goal: the link signs in once and disappears from the address bar. When the page's peer is frozen, the page goes on
    through another one, and shows when the peer was considered dead and when the cluster was whole again. With two of three
    peers killed it says that requests fail, and can start them again."""
    with link_of_dev(tmp_path / "data") as link, browsers() as browser:
        with page_of(browser, link) as page:
            until(page, "All is well")
            assert "~in" not in page.url
            page.get_by_role("link", name="Break something").first.click()
            # On a busy machine the page may have left peer-1 already.
            until(page, "Freeze")
            own = re.findall(r"live through (peer-\d)", until(page, "live through peer-"))[0]
            page.get_by_role("button", name=f"Freeze {own}").click()
            until(page, "this page went on through peer-", ".aftermath")
            page.locator(".aftermath li:not(.next):not(.coming)", has_text="dead, say the others").wait_for()
            assert not (found := violations(page)), found
            page.get_by_role("button", name=f"Bring {own} back").click()
            page.locator(".aftermath li:not(.next):not(.coming)", has_text="whole again").wait_for()
            page.get_by_role("link", name="People").first.click()
            told = until(page, f"brought back {own}", ".audit")
            assert f"asked for a failure of {own} (freeze)" in told and "an operator " not in told
            page.get_by_role("link", name="Break something").first.click()
            for peer in ("peer-1", "peer-2"):
                page.get_by_role("button", name=f"Kill {peer}").click()
                page.get_by_role("button", name=f"Bring {peer} back").wait_for()
            page.get_by_role("link", name="Overview").first.click()
            until(page, "Storage is ")
            page.get_by_role("link", name="Break something").first.click()
            page.get_by_role("button", name="Bring all back").click()
            page.get_by_role("link", name="Overview").first.click()
            until(page, "All is well")
        with page_of(browser, link) as late:
            until(late, "This link was used already")
            until(late, "Password forgotten?")


def test_the_buttons_outlast_a_restart_of_dev_and_a_reload_without_a_majority(tmp_path: Path) -> None:
    """Goal: the ticket of an earlier run is dropped, and the tab keeps the new one over a reload. On the way: the logs
    name a full disk once, and the peer that was added."""
    data, port = tmp_path / "data", free_base(4)
    with (
        ExitStack() as dev,
        browsers() as browser,
        page_of(browser, dev.enter_context(link_of_dev(data, port))) as page,
    ):
        page.get_by_role("link", name="Break something").first.click()
        until(page, "Freeze")
        dev.close()
        until(page, "No peer answers any more")
        dev.enter_context(link_of_dev(data, port))
        page.get_by_text("No peer answers any more").wait_for(state="detached")

        page.get_by_role("button", name="Fill disk peer-3").click()
        page.get_by_role("link", name="Log", exact=True).first.click()
        assert "full: its disk is full" not in until(page, "disk is full")
        page.get_by_role("link", name="Break something").first.click()
        page.get_by_role("button", name="Bring peer-3 back").click()

        for peer in ("peer-2", "peer-3"):  # peer-1 serves the reload
            page.get_by_role("button", name=f"Kill {peer}").click()
            page.get_by_role("button", name=f"Bring {peer} back").first.wait_for()

        def is_locked_out() -> bool:
            page.reload()
            page.get_by_role("button", name="Bring peer-2 back").first.wait_for()
            return "This page tries again by itself" in page.inner_text("body")

        wait_until(is_locked_out, "peer-1 no longer remembers the session", PATIENCE_S)
        page.get_by_role("button", name="Bring peer-2 back").click()
        page.get_by_role("button", name="Bring all back").click()
        until(page, "brought back")

        page.get_by_role("button", name="Add a peer").click()
        until(page, "joins the ring")
        page.get_by_role("link", name="People").first.click()
        until(page, "added the peer peer-4", ".audit")
