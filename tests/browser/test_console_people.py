"""An account in a real browser, from registration to a sign-in with a mailed code, and an access key for a program."""

from __future__ import annotations

import os
import re
import secrets
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.api_steps import mailed
from tests.support.browser import CHROMIUM, MISSING, browsers, page_of, until, violations
from tests.support.cluster_world import ClusterWorld

pytestmark = pytest.mark.skipif(not CHROMIUM, reason=MISSING)
PASSWORD = "correct horse battery"
SIX = r"(?<=Your code is )\d{6}"


def test_a_new_user_signs_in_with_a_mailed_code_and_makes_a_key_that_works(
    cluster: ClusterWorld, tmp_path: Path
) -> None:
    """Goal: a user registers, confirms the e-mail address, turns on mailed codes, and signs in after mistyping one. The
    first drive keeps old versions for 30 days. The command line shown for `atoll` works as it is."""
    name = f"ann-{secrets.token_hex(4)}"
    email = f"{name}@example.org"
    with browsers() as browser, page_of(browser, cluster.api_url()) as page:
        until(page, "Sign in")
        page.get_by_role("button", name="Create an account").click()
        for label, text in (("Name", name), ("E-mail", email), ("Password", PASSWORD)):
            page.get_by_label(label, exact=True).fill(text)
        page.keyboard.press("Enter")
        until(page, "Drop files here")
        page.goto(mailed(cluster, email, r"http\S+/#/~confirm/\w+"))
        until(page, "Confirm your address")
        assert "~confirm" not in page.url, "the code stays in no history"
        page.keyboard.press("Enter")
        until(page, "The address is confirmed")

        page.get_by_role("link", name=name).click()
        until(page, email)
        page.get_by_role("row", name="A code is mailed").get_by_role("button").click()
        page.get_by_label("Your password").fill(PASSWORD)
        page.keyboard.press("Enter")
        until(page, "on its way to")
        page.get_by_role("textbox", name="Code").fill(mailed(cluster, email, SIX))
        page.keyboard.press("Enter")
        until(page, "Your recovery codes")
        page.get_by_role("button", name="I have them").click()
        page.get_by_role("button", name="New key").click()
        page.get_by_label("What is it for?").fill("Laptop")
        page.get_by_role("button", name="Create", exact=True).click()
        shown = until(page, "atoll ls", "dialog")
        line = re.findall(r"export ATOLL\S+ .*?atoll ls", " ".join(shown.split()))[0]
        page.get_by_role("button", name="I have it").click()
        until(page, "Laptop")
        found = violations(page)
        assert not found, found

        page.get_by_role("button", name="Sign out").click()
        until(page, "Password forgotten?")
        page.get_by_label("Name or e-mail").fill(email)
        page.get_by_label("Password", exact=True).fill(PASSWORD)
        page.keyboard.press("Enter")
        until(page, "We mailed you a code")
        code = mailed(cluster, email, SIX, 2)
        page.get_by_role("textbox", name="Code").fill(f"{(int(code) + 1) % 1_000_000:06d}")
        page.keyboard.press("Enter")
        until(page, "This code is wrong")
        page.get_by_role("textbox", name="Code").fill(code)
        page.keyboard.press("Enter")
        until(page, "Drop files here")

    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {"PATH": path, "HOME": str(tmp_path), "ATOLL_OUTPUT": "name"}
    (drive,) = subprocess.run(
        ["sh", "-c", f"{line} -o name"], env=environment, capture_output=True, text=True, check=True
    ).stdout.split()
    access, secret = re.findall(r"_KEY=(\S+?);? ", line)
    by = {"Authorization": f"Bearer {access}:{secret}"}
    known = cluster.call("GET", f"/v1/buckets/{drive}", headers=by).json
    assert (known["title"], known["versioning"]) == ("My files", "enabled")
    (rule,) = cluster.call("GET", f"/v1/buckets/{drive}/lifecycle", headers=by).json["rules"]
    assert rule["enabled"] and rule["expire_old"]["days"] == 30
