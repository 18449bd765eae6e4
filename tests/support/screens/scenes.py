"""The list of the console's screens. To add one, add a line to SCENES."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from tempfile import NamedTemporaryFile
from typing import Final

from playwright.sync_api import Page

from tests.support.console.browser import until
from tests.support.screens.content import ALBUM, CONFINED, FOLDER, OPERATOR, OTHERS, USER

Steps = Callable[[Page], object]


def stay(page: Page) -> None:
    """The steps of a screen that its address alone opens."""


@dataclass(frozen=True, slots=True)
class Scene:
    """How to reach a screen from a new page.

    name:   the first part of its pictures' names
    who:    the user who has signed in; "" for none
    place:  the address after the `#`, or a path; `{photos}` stands for the bucket of that drive
    seen:   words that are on the screen as soon as it is complete
    steps:  what to do then
    down:   whether a peer must have been killed before
    costly: whether tests leave it out; only pictures are taken of it
    """

    name: str
    who: str
    place: str
    seen: str
    steps: Steps = stay
    down: bool = False
    costly: bool = False


def click(name: str, seen: str = "") -> Steps:
    """Click a button, and wait for the words `seen`."""

    def steps(page: Page) -> None:
        page.get_by_role("button", name=name).first.click()
        until(page, seen)

    return steps


def choose(name: str, *more: Steps) -> Steps:
    """Select a file, then do more steps. The click holds the Control key, because on phones a plain tap opens the file."""

    def steps(page: Page) -> None:
        page.locator("virtual-list").get_by_text(name, exact=True).click(modifiers=["Control"])
        for step in more:
            step(page)

    return steps


def keys(*pressed: str, seen: str = "") -> Steps:
    """Press keys one after the other, and wait for the words `seen`."""

    def steps(page: Page) -> None:
        for key in pressed:
            page.keyboard.press(key)
        until(page, seen)

    return steps


def moving(state: str, *more: Steps) -> Steps:
    """Show a move of the album that the peers do not know."""

    def steps(page: Page) -> None:
        bucket = page.url.partition("#/")[2].partition("/")[0]
        move = {
            "id": "0" * 16,
            "reversible": True,
            "bucket": bucket,
            "to_bucket": bucket,
            "steps": [{"key": ALBUM, "to_key": "Holidays/", "replace": False}],
            "state": state,
            "total": 200,
            "moved": 120 if state == "running" else 199,
            "left": 1,
            "problems": [{"key": f"{ALBUM}beach.jpg", "code": "NameTaken"}],
        }
        page.route("**/v1/moves*", lambda route: route.fulfill(json={"moves": [move]}))
        page.reload()
        until(page, "120 of 200" if state == "running" else "Partly moved")
        for step in more:
            step(page)

    return steps


def inform(page: Page) -> None:
    """Show the details of the selected file. Narrow pages have them in a dialog."""
    if not page.get_by_role("button", name="Panel with details").is_visible():
        page.keyboard.press("Shift+F10")
        page.get_by_role("menuitem", name="Details").click()
    until(page, "For developers")


def _upload(page: Page) -> None:
    """Open the dialog that chooses files. On phones, a folder that has files offers this in a menu."""
    button = page.get_by_role("button", name="Upload", exact=True)
    add = page.get_by_role("button", name="Add", exact=True)
    button.or_(add).first.wait_for()
    (button.first if button.count() else add).click()
    page.get_by_text("Upload files").click()


def upload(page: Page) -> None:
    """Begin an upload that is so large that it still runs when the picture is taken."""
    film = NamedTemporaryFile(prefix="aurora-over-reine-", suffix=".mp4")  # noqa: SIM115 (until the page closes)
    page.on("close", lambda _: film.close())
    film.truncate(4_200_000_000)
    with page.expect_file_chooser() as chooser:
        _upload(page)
    chooser.value.set_files(film.name)
    until(page, "MiB of 3.9 GiB")


def upload_again(page: Page) -> None:
    """Upload a file whose name is already there."""
    with page.expect_file_chooser() as chooser:
        _upload(page)
    chooser.value.set_files({"name": SUNRISE, "mimeType": "image/jpeg", "buffer": b"another picture"})
    until(page, "exists here")


def sooner(page: Page) -> None:
    """Change a lifecycle rule, without saving it."""
    click("Change rule 2: Lifecycle", "Pause this rule")(page)
    page.get_by_label("Days until files are deleted").fill("14")
    until(page, "that old yet")


def go_back(page: Page) -> None:
    """Look at what a rewind would do."""
    click("More of this folder", "Go back to")(page)
    page.get_by_role("menuitem", name="Go back to").click()
    click("An hour ago", "The same in a shell")(page)


def new_user(page: Page) -> None:
    click("New user", "Invite by link")(page)
    page.get_by_label("Name", exact=True).fill("zoe")


def mistake(page: Page) -> None:
    """Save a policy with a mistyped action."""
    page.get_by_role("button", name="home", exact=True).click()
    text = page.get_by_label("Policy in the JSON")
    text.fill(text.input_value().replace("s3:*", "s3:GetObjcet"))
    click("Save", "has no action")(page)


def idle_action(page: Page) -> None:
    """Save a policy with a Deny that lacks its `/*`."""
    page.get_by_role("button", name="home", exact=True).click()
    text = page.get_by_label("Policy in the JSON")
    idle = {"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::masters"}
    kept = [one for one in json.loads(text.input_value())["Statement"] if one != idle]
    text.fill(json.dumps({"Statement": [*kept, idle]}))
    click("Save", "for no object")(page)


def user_policies(page: Page) -> None:
    click(f"What to do with {CONFINED}", "Policies and groups")(page)
    page.get_by_role("menuitem", name="Policies and groups").click()
    until(page, "may do only")


def device_key(page: Page) -> None:
    click("New key", "What is it for?")(page)
    click("Create", "Your new key")(page)


def check_key(page: Page) -> None:
    page.get_by_role("row", name="picture frame").get_by_role("button", name="Check").click()
    page.get_by_label("Bucket and key").press("End")
    keys(*"cat.jpg", "Enter", seen="Allowed")(page)


POLICIES: Final = "~control/people/policies/{tenant}"
MUSIC: Final = "~buckets/{music}"
LOFOTEN: Final = "{photos}/" + FOLDER
SUNRISE: Final = "hamnoy-sunrise-01.jpg"
ROOM: Final = "~control"
OTHER: Final = OTHERS[0]

SCENES: Final = (
    Scene("sign-in", "", "", "Password forgotten?"),
    Scene("sign-in-new", "", "", "Sign in", click("Create an account", "Create account")),
    Scene(
        "sign-in-forgotten", "", "", "Sign in", click("Password forgotten?", "Mail me a code"), costly=True
    ),
    Scene("sign-in-provider", "", "~sso/unmapped", "none of your groups", costly=True),
    Scene("drive", USER, LOFOTEN, SUNRISE, costly=True),
    Scene("drive-empty", USER, "{work}/", "Upload", costly=True),
    Scene("drive-selected", USER, LOFOTEN, SUNRISE, choose(SUNRISE)),
    Scene(
        "drive-several",
        USER,
        LOFOTEN,
        SUNRISE,
        choose(SUNRISE, keys("Shift+ArrowDown", "Shift+ArrowDown")),
        costly=True,
    ),
    Scene("drive-grid", USER, "{family}/" + ALBUM, "IMG_2.jpg", choose("IMG_2.jpg"), costly=True),
    Scene("drive-album", USER, "{family}/" + ALBUM, "IMG_2.jpg", costly=True),
    Scene("drive-portrait", USER, "{family}/" + ALBUM + "IMG_2.jpg", "2 of ", costly=True),
    Scene("drive-unplayable", USER, "{family}/" + ALBUM + "IMG_3.mp4", "Download it", costly=True),
    Scene("drive-preview", USER, LOFOTEN, SUNRISE, choose(SUNRISE, keys("Enter", seen="of "))),
    Scene(
        "drive-text",
        USER,
        LOFOTEN,
        SUNRISE,
        choose("equipment.md", keys("Enter", seen="Equipment")),
        costly=True,
    ),
    Scene("details", USER, "{papers}/", "costs.csv", choose("costs.csv", inform), costly=True),
    Scene("details-markdown", USER, "{papers}/", "plan.md", choose("plan.md", inform), costly=True),
    Scene("details-folder", USER, LOFOTEN, SUNRISE, choose("Raw", inform), costly=True),
    Scene("reader-table", USER, "{papers}/", "costs.csv", choose("costs.csv", keys("Enter", seen="60 rows"))),
    Scene(
        "reader-markdown", USER, "{papers}/", "plan.md", choose("plan.md", keys("Enter", seen="Formatted"))
    ),
    Scene("drive-moving", USER, "{family}/", "Summer", moving("running"), costly=True),
    Scene(
        "drive-moved-partly",
        USER,
        "{family}/",
        "Summer",
        moving("done", click("Review", "199 of")),
        costly=True,
    ),
    Scene("drive-rename", USER, LOFOTEN, SUNRISE, choose(SUNRISE, keys("F2", seen="Name")), costly=True),
    Scene("drive-share", USER, LOFOTEN, SUNRISE, choose(SUNRISE, click("Share", "Share by link"))),
    Scene(
        "drive-share-link",
        USER,
        LOFOTEN,
        SUNRISE,
        choose(SUNRISE, click("Share", "Share by link"), click("Share by link", "Make a link")),
        costly=True,
    ),
    Scene(
        "drive-menu", USER, LOFOTEN, SUNRISE, choose(SUNRISE, keys("Shift+F10", seen="Move to")), costly=True
    ),
    Scene(
        "drive-move",
        USER,
        LOFOTEN,
        SUNRISE,
        choose(SUNRISE, keys("Shift+F10", "m", "Enter", seen="Into photos / ")),
        costly=True,
    ),
    Scene("drive-rewind", USER, LOFOTEN, SUNRISE, go_back, costly=True),
    Scene("drive-palette", USER, LOFOTEN, SUNRISE, keys("Control+k", seen="New folder")),
    Scene("drive-keys", USER, LOFOTEN, SUNRISE, keys("?", seen="Go to a name"), costly=True),
    Scene("drives", USER, "~drives", "New drive", costly=True),
    Scene("drive-search", USER, "~find/{photos}/sunrise", SUNRISE),
    Scene("search", OTHER, "~search/img", "IMG_2.jpg", costly=True),
    Scene("recent", USER, "~recent", SUNRISE),
    Scene("links", USER, "~links", "Prints for Grandma"),
    Scene("with-me", OTHER, "~shared", "you can edit", costly=True),
    Scene("with-me-folder", OTHER, "{family}/" + ALBUM, "IMG_2.jpg", costly=True),
    Scene("deleted", USER, "~deleted", "blurred.jpg"),
    Scene("deleted-folder", USER, "~deleted", "blurred.jpg", click("Taxes", "receipts.zip"), costly=True),
    Scene("deleted-empty", USER, "~deleted", "blurred.jpg", click("Empty", "cannot be undone"), costly=True),
    Scene("storage", USER, "~storage", "Largest files"),
    Scene("storage-folder", USER, "~storage/{photos}/2026/Lofoten", "Cabin and harbour", costly=True),
    Scene("buckets", USER, "~buckets", "Locked"),
    Scene("bucket", USER, MUSIC, "KeepMasters"),
    Scene(
        "bucket-public",
        USER,
        MUSIC,
        "KeepMasters",
        click("Change: Public access", "Who may read"),
        costly=True,
    ),
    Scene("bucket-policy", USER, MUSIC, "KeepMasters", click("Change: Policy", "JSON of S3"), costly=True),
    Scene("bucket-block", USER, MUSIC, "KeepMasters", click("Change: Block", "What keeps"), costly=True),
    Scene("bucket-cors", USER, MUSIC, "KeepMasters", click("Change rule 1: CORS", "Methods"), costly=True),
    Scene("bucket-lifecycle", USER, MUSIC, "KeepMasters", sooner, costly=True),
    Scene(
        "bucket-lock", USER, MUSIC, "KeepMasters", click("Change: Object lock", "I understand"), costly=True
    ),
    Scene("bucket-tags", USER, MUSIC, "KeepMasters", click("Change: Tags", "Add a tag"), costly=True),
    Scene("bucket-missing", USER, "~buckets/no-such-bucket", "There is no bucket", costly=True),
    Scene("invited", "", "~invite/code/zoe", "Welcome", costly=True),
    Scene("you", USER, "~you", "laptop, restic"),
    Scene("you-device-key", USER, "~you", "laptop, restic", device_key, costly=True),
    Scene("you-new-key", USER, "~you", "laptop, restic", click("New key", "What is it for?"), costly=True),
    Scene("folder-missing", USER, "{photos}/Iceland 2019/", "There is no folder", costly=True),
    Scene("upload", OTHER, "", "Upload", upload, costly=True),
    Scene("upload-names", USER, LOFOTEN, SUNRISE, upload_again, costly=True),
    Scene("shared-file", "", "/s/{file}", SUNRISE, costly=True),
    Scene("shared-folder", "", "/s/{folder}", "kitchen-wall"),
    Scene("shared-album", "", "/s/{album}", "IMG_2.jpg", costly=True),
    Scene("shared-picture", "", "/s/{album}/IMG_2.jpg", "2 of ", costly=True),
    Scene("links-change", USER, "~links", "Prints for Grandma", click("Change", "Last day"), costly=True),
    Scene(
        "links-delete", USER, LOFOTEN, SUNRISE, choose(SUNRISE, keys("Delete", seen="Your link")), costly=True
    ),
    Scene("overview", OPERATOR, ROOM, "Can people work?"),
    Scene("overview-backup", OPERATOR, ROOM, "Changes are copied as they happen", costly=True),
    Scene("backups", OPERATOR, f"{ROOM}/backups", "Public key", costly=True),
    Scene(
        "backup-add",
        OPERATOR,
        f"{ROOM}/backups",
        "Public key",
        click("Add a backup", "Save the key"),
        costly=True,
    ),
    Scene("peers", OPERATOR, f"{ROOM}/peers", "peer-2"),
    Scene("peer", OPERATOR, f"{ROOM}/peers/peer-2", "MAC address"),
    Scene(
        "peer-remove",
        OPERATOR,
        f"{ROOM}/peers/peer-2",
        "MAC address",
        click("Remove", "May another peer fail"),
        costly=True,
    ),
    Scene("ring", OPERATOR, f"{ROOM}/ring", "with all copies"),
    Scene(
        "ring-code", OPERATOR, f"{ROOM}/ring", "Epochs", click("Erasure code", "Usable space"), costly=True
    ),
    Scene("beliefs", OPERATOR, f"{ROOM}/ring/beliefs", "peers agree", costly=True),
    Scene("object", OPERATOR, f"{ROOM}/objects/{LOFOTEN}{SUNRISE}", "Every copy is there"),
    Scene("repair", OPERATOR, f"{ROOM}/repair", "Comparing copies"),
    Scene("objects", OPERATOR, f"{ROOM}/objects", "Which peers have the bytes", costly=True),
    Scene("log", OPERATOR, f"{ROOM}/log", "says peer-"),
    Scene("refusals", OPERATOR, f"{ROOM}/refusals", "The latest requests"),
    Scene("people", OPERATOR, f"{ROOM}/people", USER),
    Scene("people-new", OPERATOR, f"{ROOM}/people", USER, new_user, costly=True),
    Scene("policies", OPERATOR, POLICIES, "children"),
    Scene("policies-mistake", OPERATOR, POLICIES, "children", mistake, costly=True),
    Scene("policies-group", OPERATOR, POLICIES, "children", click("children", "Add members"), costly=True),
    Scene("policies-user", OPERATOR, f"{ROOM}/people", CONFINED, user_policies, costly=True),
    Scene("policies-key", USER, "~you", "picture frame", click("New key", "It works"), costly=True),
    Scene("policies-check", USER, "~you", "picture frame", check_key, costly=True),
    Scene("policies-warning", OPERATOR, POLICIES, "children", idle_action, costly=True),
    Scene("policies-home", CONFINED, "", "Upload", costly=True),
    Scene("buckets-all", OPERATOR, f"{ROOM}/buckets", "Public", costly=True),
    Scene("bucket-other", OPERATOR, ROOM + "/buckets/{music}", "another tenant", costly=True),
    Scene("break", OPERATOR, f"{ROOM}/break", "What follows", costly=True),
    Scene("people-tenants", OPERATOR, f"{ROOM}/people/tenants", USER, costly=True),
    Scene("overview-down", OPERATOR, ROOM, "one peer down", down=True),
    Scene("peers-down", OPERATOR, f"{ROOM}/peers", "dead", down=True),
    Scene("peer-down", OPERATOR, f"{ROOM}/peers/peer-2", "dead", down=True),
    Scene("ring-down", OPERATOR, f"{ROOM}/ring", "with 2 of 3 copies", down=True),
    Scene("repair-down", OPERATOR, f"{ROOM}/repair", "peer-2", down=True),
    Scene(
        "beliefs-down",
        OPERATOR,
        f"{ROOM}/ring/beliefs",
        "Gossip: which peers consider each other alive",
        down=True,
    ),
    Scene("break-down", OPERATOR, f"{ROOM}/break", "Bring", down=True),
    Scene("log-down", OPERATOR, f"{ROOM}/log", "is dead", down=True),
)
