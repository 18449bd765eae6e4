"""Policies in a real browser: an operator writes and gives them, and users work under them."""

import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import load_rest, page_of, until, violations
from tests.support.console.steps import choose, submit_sign_in, upload
from tests.support.screens.content import PASSWORD, Content, home_policy

FILES = ("top.txt", "home/ben/secret.txt")


class Team(Content):
    """A tenant with one drive that keeps versions. `ann` has founded it, and `kim` is a member."""

    def __init__(self, world: ClusterWorld) -> None:
        super().__init__(world, f"-{secrets.token_hex(3)}")
        self.url = world.api_url()
        self.account("ann")
        self.drive("team")
        self.tenant, self.bucket, self.kim = self.name("ann"), self.drives["team"], self.name("kim")
        for key in FILES:
            self.put("team", key, b"words")

    def admit(self, policy: str, text: str = "") -> None:
        if text:
            self.call("PUT", f"/v1/policies/{policy}?tenant={self.tenant}", {"policy": text})
        wanted = {"name": self.kim, "password": PASSWORD, "tenant": self.tenant, "policies": [policy]}
        self.call("POST", "/v1/users", wanted)

    def keys(self) -> set[str]:
        listed = self.call("GET", f"/v1/buckets/{self.bucket}/objects", None, "ann").json
        return {one["key"] for one in listed["objects"]}

    @contextmanager
    def page(self, browser: Browser, who: str, place: str = "") -> Iterator[Page]:
        with page_of(browser, f"{self.url}/#/{place}") as page:
            submit_sign_in(page, self.name(who))
            yield page


@pytest.fixture
def team(cluster: ClusterWorld) -> Team:
    return Team(cluster)


@pytest.fixture
def note(tmp_path: Path) -> Path:
    (path := tmp_path / "note.txt").write_text("a note")
    return path


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).last.click()


def pick(page: Page, of: str, item: str) -> None:
    press(page, f"What to do with {of}")
    page.get_by_role("menuitem", name=item).click()


def tour(page: Page, places: dict[str, str]) -> None:
    """Each place comes to an end, with these words and without an error."""
    for place, words in places.items():
        page.evaluate("place => { location.hash = place }", f"#/{place}")
        until(page, words, "main")
        assert not page.locator(".toast.error").count(), (place, page.inner_text(".toasts"))


@pytest.mark.slow
def test_an_operator_writes_a_policy_and_gives_it_through_a_group(browser: Browser, team: Team) -> None:
    """Goal: the line of a mistake is named and selected, a new policy replaces none, and one in use stays."""
    team.account("olga", "operator")
    good = home_policy(team.bucket)
    with team.page(browser, "olga", f"~control/people/policies/{team.tenant}") as page:
        press(page, "readonly")
        assert "s3:Get*" in page.get_by_label("Policy in the JSON").input_value()
        press(page, "Done")
        press(page, "New policy")
        page.get_by_label("Name", exact=True).fill("home")
        text = page.get_by_label("Policy in the JSON")
        text.fill(good.replace("s3:ListBucket*", "s3:LsitBucket"))
        press(page, "Create")
        assert "statement 1" in until(page, "s3:LsitBucket", "dialog .wrong")
        selected = text.evaluate("box => box.value.slice(box.selectionStart, box.selectionEnd)")
        assert selected == '"Action": "s3:LsitBucket",'
        assert not violations(page)
        text.fill(good.replace("s3:ListBucket*", "s3:GetObject"))
        press(page, "Create")
        until(page, "is saved, but statement 1 allows s3:GetObject for no object", ".toasts")
        press(page, "home")
        text.fill(good)
        press(page, "Save")
        until(page, "Allows ListBucket*")
        pick(page, "readwrite", "Copy")
        page.get_by_label("Name", exact=True).fill("home")
        press(page, "Create")
        until(page, "is taken")
        press(page, "Cancel")
        press(page, "home")
        assert text.input_value() == good
        press(page, "Cancel")

        press(page, "New group")
        page.get_by_label("Name", exact=True).fill("staff")
        page.get_by_role("checkbox", name="home").check()
        press(page, "Create")
        until(page, "The group staff is saved")
        pick(page, "home", "Delete")
        press(page, "Delete")
        until(page, "staff", "dialog .wrong")
        press(page, "Cancel")

        page.get_by_role("link", name="Users").click()
        page.get_by_label("Find by name").fill(team.tenant)
        until(page, "1 user", ".more-rows")
        pick(page, team.tenant, "Policies and groups")
        page.get_by_role("checkbox", name="staff").check()
        until(page, "only what home allows")
        press(page, "Save")
        until(page, "group staff", ".folk")
        assert team.call("GET", f"/v1/users/{team.tenant}").json["groups"] == ["staff"]
        pick(page, team.tenant, "Policies and groups")
        page.get_by_role("checkbox", name="staff").uncheck()
        until(page, "may do nothing with files")
        press(page, "Save")
        until(page, "no rights", ".folk")
        pick(page, team.tenant, "Policies and groups")
        page.get_by_role("checkbox", name="allow nothing").uncheck()
        press(page, "Save")
        page.locator("dialog").wait_for(state="detached")
        assert "confined" not in team.call("GET", f"/v1/users/{team.tenant}").json
        page.goto(f"{team.url}/#/~control/people/policies/{team.tenant}")
        for name in ("staff", "home"):
            pick(page, name, "Delete")
            press(page, "Delete")
            until(page, f"{name} is deleted")
    assert not team.call("GET", f"/v1/groups?tenant={team.tenant}").json["groups"]


@pytest.mark.slow
def test_a_phone_and_a_new_drive_get_names_that_the_policy_allows(browser: Browser, team: Team) -> None:
    policy = json.loads(home_policy(team.bucket))
    policy["Statement"].append({"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::scratch-*"})
    team.admit("home", json.dumps(policy))
    with team.page(browser, "kim") as page:
        page.locator(f".rail a[href*='{team.bucket}']").click(button="right")
        page.get_by_role("menuitem", name="Connect a phone or app").click()
        press(page, "Continue")
        until(page, f"{team.url}/dav/{team.bucket}/home/{team.kim}/")
        press(page, "I have it")
        press(page, "New drive")
        page.locator("dialog").get_by_label("Name").fill("Scratch")
        press(page, "Create")
        page.wait_for_url("**/scratch-*/")


@pytest.mark.slow
def test_a_key_gets_a_policy_and_is_checked(browser: Browser, team: Team) -> None:
    with team.page(browser, "ann", "~you") as page:
        press(page, "New key")
        page.get_by_label("Policy").select_option("readonly")
        press(page, "Create")
        press(page, "I have it")
        until(page, "limited by the policy readonly")
        press(page, "Check")
        page.get_by_label("Bucket and key").fill(f"s3://{team.bucket}/top.txt")
        page.keyboard.press("Enter")
        told = until(page, "Allowed", "dialog")
        assert "readonly" in told and "statement 1" in told
        page.get_by_label("Action").fill("s3:PutObject")
        assert "Allowed" not in page.inner_text("dialog"), "the answer was to another question"
        press(page, "Check")
        until(page, "Refused", "dialog")
        assert not violations(page)
        page.get_by_label("Action").fill("s3:Dance")
        press(page, "Check")
        until(page, "Dance", "dialog .wrong")


def test_a_user_with_only_a_home_folder_works_in_it(browser: Browser, team: Team, note: Path) -> None:
    """Goal: the page opens in that folder, also while it is empty, and the folders above lead to it."""
    team.admit("home", home_policy(team.bucket))
    with team.page(browser, "kim") as page:
        until(page, "Drop files here")
        assert page.url.endswith(f"#/{team.bucket}/home/{team.kim}/")
        load_rest(page)
        upload(page, note)
        until(page, "note.txt", "virtual-list")
        choose(page, "note.txt")
        page.keyboard.press("F2")
        page.get_by_label("Name", exact=True).fill("plan.txt")
        page.keyboard.press("Enter")
        until(page, "plan.txt", ".toasts")
        places = {
            f"{team.bucket}/home/": team.kim, "~recent": "plan.txt", f"{team.bucket}/": "home",
            f"~find/{team.bucket}/txt": "plan.txt", "~deleted": "Nothing", "~storage": "plan.txt",
            "~you": "A policy limits", f"{team.bucket}/home/ben/": "This cannot be opened",
        }  # fmt: skip
        tour(page, places)
    assert team.keys() == {*FILES, f"home/{team.kim}/plan.txt"}


@pytest.mark.slow
def test_a_user_who_only_reads_sees_everything_and_is_told_why_nothing_changes(
    browser: Browser, team: Team, note: Path
) -> None:
    team.admit("readonly")
    with team.page(browser, "kim") as page:
        until(page, "top.txt")
        load_rest(page)
        places = {
            "~recent": "secret.txt",
            "~deleted": "Nothing",
            "~storage": "secret.txt",
            "~you": "Access keys",
        }
        tour(page, places | {f"~buckets/{team.bucket}": "Lifecycle", f"{team.bucket}/": "top.txt"})
        choose(page, "top.txt")
        with page.expect_download() as saved:
            press(page, "Download")
        assert saved.value.path().read_bytes() == b"words"
        page.locator("virtual-list").press("Delete")
        until(page, "s3:DeleteObject")
        until(page, "top.txt", "virtual-list")
        upload(page, note)
        until(page, "s3:PutObject")
    assert team.keys() == set(FILES)


@pytest.mark.slow
def test_a_user_whom_nothing_is_allowed_gets_a_page_that_says_so(browser: Browser, team: Team) -> None:
    statement = {"Effect": "Deny", "Action": "s3:*", "Resource": "*"}
    team.admit("nothing", json.dumps({"Statement": [statement]}))
    with team.page(browser, "kim") as page:
        until(page, "Create one if your policy allows it")
        tour(page, {"~recent": "Nothing is stored", "~you": "Access keys"})
