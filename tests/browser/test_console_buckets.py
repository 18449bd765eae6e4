"""Buckets in a real browser: their list and marks, every setting with its command, and what operators see."""

import json
import re
import secrets
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Locator, Page

from peer.services.bucketsettings.table import SETTINGS
from tests.support.api.webhook_world import Hook
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.steps import PASSWORD, Owner, choose, enter, upload
from tests.support.s3.world import boto
from tests.support.waiting import wait_until
from tools.cli.data.cors_origins import as_browsers_send
from tools.clikit.profiles import write_profile

ROUTED = [one.name for one in SETTINGS if one.type is not None]
SPLIT = """atoll() { printf '%s\\0' "$(cat)" "$@" '<end>'; }; """


@pytest.fixture(scope="module")
def signed_in(cluster: ClusterWorld, browser: Browser) -> Iterator[tuple[Page, Owner]]:
    with page_of(browser, cluster.api_url()) as page:
        yield page, Owner(cluster, page, f"bea-{secrets.token_hex(4)}")


@pytest.fixture(scope="module")
def target(cluster: ClusterWorld) -> Iterator[str]:
    name = f"hook-{secrets.token_hex(4)}"
    with Hook() as hook:
        wanted = {"name": name, "url": hook.url, "local": True}
        assert cluster.call("POST", "/v1/targets", json.dumps(wanted).encode()).status == 201
        yield name
        cluster.call("DELETE", f"/v1/targets/{name}")


def put(owner: Owner, path: str, value: object) -> None:
    answer = owner.call("PUT", f"/v1/buckets/{path}", json.dumps(value).encode())
    assert answer.status < 300, answer


def new_bucket(owner: Owner) -> str:
    name = f"b-{secrets.token_hex(4)}"
    put(owner, name, {"shards": 1})
    return name


def state_of(owner: Owner, bucket: str) -> dict[str, Any]:
    """All settings of a bucket, with BUCKET for its name."""
    entry = owner.call("GET", f"/v1/buckets/{bucket}").json
    found = {name: entry.get(name) for name in ("title", "limits", "public")}
    for name in ROUTED:
        answer = owner.call("GET", f"/v1/buckets/{bucket}/{name}")
        assert answer.status in (200, 404), answer
        found[name] = answer.json if answer.status == 200 else None
    found["policy"] = found["policy"] and json.loads(found["policy"]["policy"])
    return dict(json.loads(json.dumps(found).replace(bucket, "BUCKET")))


def visit(page: Page, place: str, seen: str) -> None:
    page.evaluate("place => { location.hash = place; }", f"#/{place}")
    until(page, seen)


def press(page: Page, button: str) -> Locator:
    """Open a dialog."""
    page.get_by_role("button", name=button, exact=True).click()
    return page.locator("dialog")


def save(page: Page, says: str) -> str:
    """Wait until the dialog says what it will do, and confirm it. Returns the command that it showed."""
    until(page, says, "dialog .outcome")
    command = page.locator("dialog .same code").text_content()
    if page.locator("dialog .outcome.grave").count():
        assert page.locator("dialog [type=submit]").is_disabled()
        page.get_by_label("I understand").check()
    page.locator("dialog [type=submit]").click()
    wait_until(
        lambda: not page.locator("dialog").count() or page.locator("dialog .wrong").is_visible(), "it ends"
    )
    assert not page.locator("dialog").count(), page.inner_text("dialog")
    assert command
    return command


def run(atoll: Atoll, command: str) -> str:
    """Let a shell read the command, and run each `atoll` of it in this process. Returns the last output."""
    told = subprocess.run(
        ["bash", "-c", SPLIT + command], input="", capture_output=True, text=True, check=True
    )
    for call in told.stdout.split("<end>\0")[:-1]:
        stdin, *arguments = call.split("\0")[:-1]
        ran = atoll(*arguments, stdin=stdin.encode())
        assert ran.code == 0, (command, ran.err)
    return ran.out


def atoll_of(owner: Owner, home: Path, monkeypatch: pytest.MonkeyPatch) -> Atoll:
    atoll = Atoll(home, monkeypatch)
    key = owner.call("POST", "/v1/keys", b"{}").json
    write_profile("own", [owner.world.api_url()], key["access_key"], key["secret_key"], True)
    return atoll


Step = tuple[str, dict[str, str | bool], str]
"""The button that opens a dialog, what is entered by label, and words that the dialog must say then."""


def take(page: Page, step: Step) -> str:
    button, entered, says = step
    box = press(page, button)
    for label, value in entered.items():
        field = box.get_by_label(label, exact=isinstance(value, str)).last
        if isinstance(value, bool):
            field.set_checked(value)
        elif label in ("Webhook", "Unit"):
            box.get_by_role("combobox").select_option(value)
        else:
            field.fill(value)
    return save(page, says)


def usual_steps(bucket: str, target: str) -> list[Step]:
    return [
        ("Change: Public access", {"in some folders": True, "Folders": "it's"}, "read the files in “it's/”"),
        (
            "Add a rule: CORS",
            {"Sites": "https://app.example.org/", "PUT": True},
            "example.org may send GET, HEAD and PUT",
        ),
        ("Add a rule: Lifecycle", {"Days until files are deleted": "7"}, "cannot be restored"),
        ("Turn on: Versioning", {}, "never be turned off"),
        ("Change: Object lock", {"For": "2"}, "for 2 days"),
        (
            "Add a rule: Notifications",
            {"Webhook": target, "Only names that end with": ".a b"},
            "stored or deleted",
        ),
    ]


def further_steps(bucket: str, target: str) -> list[Step]:
    deny = {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:PutObject",
        "Resource": f"arn:aws:s3:::{bucket}/a\\b*",
    }
    return [
        ("Change: Title", {"Title": "Ann's $HOME"}, "calls the drive"),
        ("Change: Tags", {"Name": "team", "Value": "web = 'ü'"}, "The bucket gets team="),
        ("Change: Tags", {"Name": "", "Value": ""}, "It loses team"),
        ("Change: Public access", {"whole bucket": True}, "the files in this bucket"),
        ("Change: Public access", {"Nobody": True}, "is removed"),
        (
            "Change: Policy",
            {"Policy in the JSON of S3": json.dumps({"Statement": [deny]})},
            "Denies PutObject",
        ),
        ("Change: Public access", {"in some folders": True, "Folders": "a/\nb"}, "“a/” and “b/”"),
        ("Change: Block public access", {"Ignore public policies": True}, "outside the tenant is refused"),
        ("Change: Block public access", {"Ignore public policies": False}, "takes effect at once"),
        ("Change: Policy", {"Policy in the JSON of S3": ""}, "The policy is removed"),
        ("Add a rule: CORS", {"Sites": "*"}, "any site"),
        ("Change rule 1: CORS", {"Headers that pages may read": "ETag"}, "may read ETag"),
        ("Remove rule 1: CORS", {}, "This ends"),
        ("Turn on: Versioning", {}, "can be restored"),
        ("Add a rule: Lifecycle", {"Days until old versions are deleted": "3"}, "forever after 3 days"),
        ("Change rule 1: Lifecycle", {"Pause this rule": True}, "Paused"),
        ("Remove rule 1: Lifecycle", {}, "This ends"),
        ("Add a rule: Notifications", {"Webhook": target, "Only names that begin with": "-a"}, "begins with"),
        ("Change rule 1: Notifications", {"A file is deleted": False}, "is stored."),
        ("Remove rule 1: Notifications", {}, "This ends"),
        ("Suspend: Versioning", {}, "cannot be restored"),
        ("Turn on: Versioning", {}, "can be restored"),
        ("Change: Object lock", {"Not locked": True}, "never be turned off"),
        ("Change: Object lock", {"compliance": True, "For": "1", "Unit": "years"}, "for 1 year"),
        ("Change: Object lock", {"Not locked": True}, "stay so"),
    ]


@pytest.mark.parametrize("steps", [usual_steps, pytest.param(further_steps, marks=pytest.mark.slow)])
def test_every_setting_has_a_row_and_its_command_does_the_same(
    signed_in: tuple[Page, Owner], target: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch,
    steps: Callable[[str, str], list[Step]],
) -> None:  # fmt: skip
    """Goal: the screen has all of SETTINGS. Each dialog changes the bucket, and its command changes a twin alike."""
    page, owner = signed_in
    bucket, twin, atoll = new_bucket(owner), new_bucket(owner), atoll_of(owner, tmp_path, monkeypatch)
    visit(page, f"~buckets/{bucket}", "No folder is open")
    rows = page.locator("[data-settings]").evaluate_all(
        "all => all.flatMap(one => one.dataset.settings.split(' '))"
    )
    assert set(rows) == {one.name for one in SETTINGS}
    assert not page.get_by_role("button", name="Change: Quota").count(), "only operators set quotas"
    before = state_of(owner, bucket)
    for step in steps(bucket, target):
        run(atoll, take(page, step).replace(bucket, twin))
        now = state_of(owner, bucket)
        assert now != before and now == state_of(owner, twin), step
        before = now
    assert not (found := violations(page)), found


@pytest.mark.parametrize("folder", ["", "site/"])
def test_not_public_is_shown_only_when_a_file_with_a_public_acl_is_closed(
    signed_in: tuple[Page, Owner], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, folder: str
) -> None:
    """Goal: with and without a policy to remove. The dialog's command closes a twin alike."""
    page, owner = signed_in
    bucket, twin, atoll = new_bucket(owner), new_bucket(owner), atoll_of(owner, tmp_path, monkeypatch)
    key = owner.call("POST", "/v1/keys", b"{}").json
    s3 = boto(owner.world, key=(key["access_key"], key["secret_key"]))
    for name in (bucket, twin):
        s3.put_object(Bucket=name, Key="open.txt", Body=b"x", ACL="public-read")
        put(owner, f"{name}/public-access-block", {"block_public_acls": True})
        if folder:
            assert atoll("bucket", "policy", name, "--public", folder).code == 0

    def anybody_gets() -> int:
        return page.request.get(f"{s3.meta.endpoint_url}/{bucket}/open.txt").status

    visit(page, f"~buckets/{bucket}", bucket)
    assert "Not public" not in until(page, "Single files are public", ".one-bucket") and anybody_gets() == 200
    box = press(page, "Change: Public access")
    box.get_by_label("Nobody").check()
    assert "ACLs apply in this bucket" in box.inner_text()
    tick = box.get_by_role("checkbox", name="Ignore public ACLs")
    assert tick.is_checked()
    tick.uncheck()
    until(page, "Files with a public ACL stay public", "dialog .outcome")
    tick.check()
    assert not (found := violations(page)), found
    run(atoll, save(page, "no longer open anything").replace(bucket, twin))
    until(page, "Not public")
    now = state_of(owner, bucket)
    assert anybody_gets() == 403 and now == state_of(owner, twin) and now["policy"] is None
    assert now["public-access-block"]["block_public_acls"]
    assert "ACL" not in press(page, "Change: Public access").inner_text()
    page.keyboard.press("Escape")


def test_a_cors_origin_that_never_matches_is_shown_with_the_form_that_the_command_names(
    signed_in: tuple[Page, Owner],
) -> None:
    page, owner = signed_in
    bucket = new_bucket(owner)
    odd = [
        "https://a.example/",
        "b.example",
        "http://c.example:80",
        "localhost:*",
        "*.d.example/x",
        "https://*.Straße.example",
    ]
    put(owner, f"{bucket}/cors", {"rules": [{"origins": [*odd, "*.e.example", "null"], "methods": ["GET"]}]})
    visit(page, f"~buckets/{bucket}", "never matches")
    shown = re.findall("“([^“]+)” never matches: browsers send it as “([^“]+)”", page.inner_text("body"))
    assert shown == [(origin, as_browsers_send(origin)) for origin in odd]
    sites = press(page, "Add a rule: CORS").get_by_label("Sites")
    sites.fill("f.example")
    until(page, "Write it as “https://f.example”", "dialog .outcome")
    sites.fill("https://f.example:443")
    save(page, "Pages of https://f.example may send")


def test_compression_is_switched_and_shows_what_it_saves(
    signed_in: tuple[Page, Owner], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page, owner = signed_in
    bucket, twin, atoll = new_bucket(owner), new_bucket(owner), atoll_of(owner, tmp_path, monkeypatch)
    visit(page, f"~buckets/{bucket}", bucket)
    run(atoll, take(page, ("Turn on: Compression", {}, "take less space")).replace(bucket, twin))
    assert (
        state_of(owner, twin)["compression"] == state_of(owner, bucket)["compression"] == {"compressed": True}
    )
    assert "Saved by" not in page.inner_text("body")
    assert owner.call("PUT", f"/v1/buckets/{bucket}/objects/log", b"a line of a log\n" * 200_000).status < 300

    def shown() -> bool:
        page.evaluate("dispatchEvent(new Event('focus'))")
        return bool(re.search(r"Saved by compression\s+3\.[12] Mi?B", page.inner_text("body")))

    wait_until(shown, "the page shows the savings")
    assert not (found := violations(page)), found
    run(atoll, take(page, ("Turn off: Compression", {}, "stay so")).replace(bucket, twin))
    assert (
        state_of(owner, twin)["compression"]
        == state_of(owner, bucket)["compression"]
        == {"compressed": False}
    )
    assert shown()


@pytest.mark.slow
def test_what_other_clients_set_is_shown_and_survives_an_edit(
    signed_in: tuple[Page, Owner], target: str
) -> None:
    """Goal: forms keep the statements, filters and events that they cannot express, and what is set while one is open."""
    page, owner = signed_in
    bucket = new_bucket(owner)
    office = {
        "Sid": "Office", "Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"],
        "Resource": f"arn:aws:s3:::{bucket}/*", "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}},
    }  # fmt: skip
    dated = {
        "id": "rule-2", "enabled": True, "filter": {"tags": {"class": "temporary"}, "larger_than": 0},
        "expire": {"date": "2099-01-31"},
    }  # fmt: skip
    told = {"id": "mine", "target": target, "events": ["s3:ObjectTagging:Put"], "service": "sns"}
    put(owner, f"{bucket}/policy", {"policy": json.dumps({"Id": "theirs", "Statement": office})})
    put(owner, f"{bucket}/lifecycle", {"rules": [dated]})
    put(owner, f"{bucket}/notifications", {"rules": [told]})
    visit(page, f"~buckets/{bucket}", "aws:SourceIp IpAddress 10.0.0.0/8")
    shown = page.inner_text(".one-bucket")
    assert all(
        words in shown
        for words in ("Public in the networks", "class=temporary", "2099-01-31", "s3:ObjectTagging:Put")
    )

    take(
        page, ("Change: Public access", {"in some folders": True, "Folders": "site"}, "other statement stays")
    )
    take(page, ("Change rule 1: Notifications", {"Only names that begin with": "in/"}, "ObjectTagging"))
    press(page, "Change rule 1: Lifecycle").get_by_label("Only names that begin with").fill("tmp/")
    page.get_by_label("I understand").check()
    later = {"id": "later", "enabled": True, "abort_uploads": {"days": 1}}
    put(owner, f"{bucket}/lifecycle", {"rules": [later, dated]})
    page.locator("dialog [type=submit]").click()
    until(page, "changed meanwhile", "dialog")
    assert not (found := violations(page)), found
    page.get_by_label("I understand").uncheck()
    save(page, "The other rule stays")

    now = json.loads(json.dumps(state_of(owner, bucket)).replace("BUCKET", bucket))
    assert (now["policy"]["Id"], now["policy"]["Statement"][0], now["public"]["read"]) == (
        "theirs",
        office,
        ["site/*"],
    )
    assert now["notifications"]["rules"] == [told | {"prefix": "in/"}]
    narrowed = {"prefix": "tmp/", "tags": {"class": "temporary"}, "larger_than": 0}
    assert now["lifecycle"]["rules"] == [later, dated | {"filter": narrowed}]


def test_a_new_bucket_comes_with_a_key_for_an_application(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the saved file lets an S3 client in, also if an operator makes the bucket for another tenant."""
    atoll, name = Atoll(tmp_path, monkeypatch), f"wiki-{secrets.token_hex(4)}"
    atoll.use_real(cluster)
    run(atoll, f"atoll tenant create {name}")
    operator = {"name": name, "password": PASSWORD, "role": "operator"}
    assert cluster.call("POST", "/v1/users", json.dumps(operator).encode()).status == 201
    with page_of(browser, f"{cluster.api_url()}/admin") as page:
        enter(page, name)
        page.get_by_role("link", name="Buckets").click()
        box = press(page, "New bucket")
        box.get_by_label("Name", exact=True).fill(name)
        box.get_by_label("Tenant", exact=True).fill(name)
        box.get_by_label("Also make an access key").check()
        press(page, "Create")
        until(page, f"belongs to the user {name}-app")
        assert not (found := violations(page)), found
        with page.expect_download() as download:
            press(page, "Save as a file")
        saved = json.loads(download.value.path().read_text())
        press(page, "I have it")
        until(page, "Quota")
    assert saved["endpoint"] == json.loads(run(atoll, "atoll env -o json"))["AWS_ENDPOINT_URL"]
    boto(cluster, key=(saved["access_key"], saved["secret_key"])).put_object(Bucket=name, Key="a", Body=b"a")
    assert json.loads(run(atoll, f"atoll user show {name}-app -o json"))["tenant"] == name


def test_the_page_notices_what_another_client_changes(
    signed_in: tuple[Page, Owner], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: without a reload, replacing and deleting warn once versioning is suspended, and a public drive is marked."""
    page, owner = signed_in
    atoll, note = atoll_of(owner, tmp_path, monkeypatch), tmp_path / "note.txt"
    note.write_text("new")
    owner.call("PUT", "/v1/buckets/<drive>/objects/note.txt", b"old")
    visit(page, "~buckets", "New bucket")
    visit(page, f"{owner.drive}/", "note.txt")
    run(atoll, f"atoll bucket versioning {owner.drive} --suspend")
    choose(page, "note.txt")
    page.keyboard.press("Delete")
    until(page, "kept old versions, so you can restore it")
    page.keyboard.press("Escape")
    assert owner.call("GET", "/v1/buckets/<drive>/objects/note.txt").body == b"old"
    run(atoll, f"atoll bucket versioning {owner.drive} --enable")
    upload(page, note)
    until(page, "the old ones stay as versions")
    page.keyboard.press("Escape")

    run(atoll, f"atoll bucket policy {owner.drive} --public ''")
    page.evaluate("dispatchEvent(new Event('focus'))")
    page.locator("virtual-list .access .public").wait_for()
    page.locator(".rail .access .public").first.wait_for()
    visit(page, "~buckets", "New bucket")
    page.get_by_role("row", name="My files").wait_for()
    assert "Public Keeps versions" in " ".join(page.get_by_role("row", name="My files").inner_text().split())
    assert not (found := violations(page)), found


@pytest.mark.slow
def test_an_operator_sees_the_use_sets_a_quota_and_invites_a_user(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: of another tenant's bucket an operator sees use and marks, and no rules. An invitation opens an account once."""
    mark = secrets.token_hex(4)
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, f"una-{mark}")  # other tests add to the use of `signed_in`
    bucket, atoll = new_bucket(owner), Atoll(tmp_path, monkeypatch)
    owner.call("PUT", f"/v1/buckets/{bucket}/objects/secret-plans/a", bytes(50_000))
    read = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    policy = {"Statement": [read | {"Resource": f"arn:aws:s3:::{bucket}/secret-plans/*"}]}
    put(owner, f"{bucket}/policy", {"policy": json.dumps(policy)})
    atoll.use_real(cluster)
    operator = {"name": f"olga-{mark}", "password": PASSWORD, "role": "operator"}
    assert cluster.call("POST", "/v1/users", json.dumps(operator).encode()).status == 201
    with page_of(browser, f"{cluster.api_url()}/admin") as page:
        enter(page, operator["name"])
        page.get_by_role("link", name="Buckets").click()
        page.get_by_label("Find by name").fill(f"public {bucket}")
        assert {owner.name, "49"} < set(until(page, "1 of", ".bucket-list").split())
        page.get_by_role("link", name=bucket).click()
        page.set_viewport_size({"width": 390, "height": 844})
        assert "secret-plans" not in until(page, "anybody may read files")
        assert page.locator(".setting > button:visible").count() == 1
        command = take(page, ("Change: Quota", {"Space": "40 KiB"}, "nothing more can be stored"))
        until(page, "49 KiB of 40 KiB")
        run(atoll, f"atoll bucket set {bucket} --quota none && {command}")
        assert cluster.json_of(f"/v1/buckets/{bucket}")["limits"]["bytes"] == 40 << 10

        visit(page, "~control/people", "New user")
        page.get_by_label("Find by name").fill(owner.name)
        assert "49 KiB" in until(page, "1 user", ".folk")
        press(page, "New user").get_by_label("Name", exact=True).fill(f"Zoë {mark}")
        until(page, "within 7 days", "dialog")
        command = str(page.locator("dialog .same code").text_content())
        assert "/#/~invite/" in run(atoll, command.replace("Zoë", "Zara"))
        page.keyboard.press("Enter")
        until(page, "Send this link")
        link = str(page.locator("dialog code").text_content())
    with page_of(browser, link) as page:
        until(page, "Welcome")
        assert "~invite" not in page.url
        assert not (found := violations(page)), found
        page.get_by_label("Password", exact=True).fill(PASSWORD)
        page.keyboard.press("Enter")
        until(page, "Drop files here")
        page.goto(link)
        page.get_by_label("Password", exact=True).fill("another password")
        page.keyboard.press("Enter")
        until(page, "This invitation was used already")


@pytest.mark.slow
def test_a_bucket_is_made_encrypted_and_deleted_and_shows_its_acls(
    browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the remaining dialogs and their commands work. ACLs are shown, and the block takes their marks away."""
    (master := tmp_path / "master").write_text("ab" * 32)
    master.chmod(0o600)
    options = ["--encryption-key-file", str(master)]
    with (
        ClusterWorld(tmp_path / "peers", 1, replicas=1, options=options) as world,
        page_of(browser, world.api_url()) as page,
    ):
        world.call("POST", "/v1/cluster/encryption", b'{"new_buckets": false}')
        call = world.call  # an Owner asks the second peer
        monkeypatch.setattr(world, "call", lambda *given, **named: call(*given, **named | {"peer": 0}))
        owner = Owner(world, page, "bea")
        atoll = atoll_of(owner, tmp_path, monkeypatch)
        visit(page, "~buckets", "New bucket")
        run(
            atoll, take(page, ("New bucket", {"Name": "first"}, "private and empty")).replace("first", "twin")
        )
        run(atoll, take(page, ("Encrypt: Encryption", {}, "cannot be decrypted")).replace("first", "twin"))
        assert (
            state_of(owner, "first") == state_of(owner, "twin")
            and state_of(owner, "twin")["encryption"]["encrypted"]
        )

        key = owner.call("POST", "/v1/keys", b"{}").json
        s3 = boto(world, key=(key["access_key"], key["secret_key"]))
        s3.put_object(Bucket="first", Key="open.txt", Body=b"x", ACL="public-read")
        visit(page, "first/", "open.txt")
        page.locator("virtual-list .access .public").wait_for()
        s3.put_bucket_acl(Bucket="first", ACL="public-read")
        s3.put_bucket_ownership_controls(
            Bucket="first", OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]}
        )
        visit(page, "~buckets/first", "anybody may list names")
        until(page, "ACL public-read: everybody may list names. Object ownership: ObjectWriter.")
        take(page, ("Change: Block public access", {"Ignore public ACLs": True}, "no longer open"))
        until(page, "Not public")
        press(page, "Delete the bucket…").get_by_label("Type first").fill("first")
        page.keyboard.press("Enter")
        until(page, "“first” is deleted")
        assert owner.call("GET", "/v1/buckets/first").status == 404


@pytest.mark.slow
def test_the_commands_for_the_quotas_of_people_work(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    name, atoll = f"olga-{secrets.token_hex(4)}", Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster)
    for wanted in ({"name": name, "password": PASSWORD, "role": "operator"}, {"name": f"{name} x"}):
        assert cluster.call("POST", "/v1/users", json.dumps(wanted).encode()).status == 201
    run(atoll, f"atoll mb {name}")

    with page_of(browser, f"{cluster.api_url()}/admin") as page:
        enter(page, name)
        for kind, place in (("tenant", "people/tenants"), ("user", "people")):
            visit(page, f"~control/{place}", f"New {kind}")
            page.get_by_label("Find by name").fill(f"{name} x")
            until(page, f"1 {kind}", ".folk")
            page.get_by_role("button", name=f"What to do with {name} x").click()
            page.get_by_text("Quota…").click()
            page.get_by_label("Number of objects").fill("1,000")
            command = save(page, "limited to 1,000 objects")
            path = f"/v1/{kind}s/{name}%20x"
            assert cluster.json_of(path)["limits"] == {"bytes": 0, "objects": 1000}
            run(atoll, command.replace("1000", "7"))
            assert cluster.json_of(path)["limits"] == {"bytes": 0, "objects": 7}


def test_forms_name_a_repeated_key_and_a_rule_for_everything(signed_in: tuple[Page, Owner]) -> None:
    page, owner = signed_in
    bucket = new_bucket(owner)
    put(owner, f"{bucket}/lifecycle", {"rules": [{"expire": {"days": 1}}]})
    visit(page, f"~buckets/{bucket}", "In the whole bucket: files are deleted 1 day after")
    text = """{"Statement": [{"Sid": "\\"}", "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::*", "\\u0045ffect": "Allow"}]}"""
    press(page, "Change: Policy").get_by_label("Policy in the JSON of S3").fill(text)
    until(page, "has the key “Effect” twice", "dialog")
    assert page.locator("dialog [type=submit]").is_disabled()
    stored = f"**/v1/buckets/{bucket}/policy*"  # as an earlier version has accepted it
    page.route(stored, lambda route: route.fulfill(json={"policy": text}))
    page.reload()
    until(page, "has the key “Effect” twice")
    assert press(page, "Change: Policy").get_by_label("Policy in the JSON of S3").input_value() == text
    page.unroute(stored)
    page.reload()


def test_a_block_of_sse_c_is_shown(signed_in: tuple[Page, Owner]) -> None:
    page, owner = signed_in
    bucket = new_bucket(owner)
    visit(page, f"~buckets/{bucket}", "Allowed. S3 programs may encrypt")
    assert owner.call("PUT", f"/v1/buckets/{bucket}/sse-c", b'{"blocked": true}').status == 200
    page.reload()
    until(page, "Blocked. S3 programs cannot store")
