"""The first minute: `atoll dev` prints a link that signs an operator in, who freezes a peer and brings it back."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.effort import few
from tests.support.ports import free_base


@contextmanager
def link_of_dev(data: Path) -> Iterator[str]:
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
        str(free_base(3)),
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
