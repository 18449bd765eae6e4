"""Values that people type, and steps that can cost data: the page says what it has understood, and what will happen."""

import json
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, expect

from atoll.errors import Invalid
from peer.runtime.option import parse_size
from tests.support.cli.runner import Atoll
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, page_without_peer, until, violations
from tests.support.console.steps import PASSWORD, enter
from tools.clikit.prefixes import filter_warnings

pytestmark = pytest.mark.slow

SIZES = (
    "500", "500 GB", "1.5t", ".5 MiB", "5. kb", "4096 bytes", "2 Ki B", "1.000001 PiB", "0", "0.0 GB", "1.2345 kB",
    "2,000 GB", "1,5 TB", "1 000 GB", "1.2.3 GB", "1.1234567 GB", "5 iB", "-1 GB", "1e3", "GB", ".", "no limit",
)  # fmt: skip


def send(cluster: ClusterWorld, method: str, path: str, body: object) -> Any:
    answer = cluster.call(method, path, json.dumps(body).encode())
    assert answer.status < 300, answer.body
    return answer.json


@pytest.fixture(scope="module")
def operator(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    name = f"op-{secrets.token_hex(4)}"
    send(cluster, "POST", "/v1/users", {"name": name, "password": PASSWORD, "role": "operator"})
    with page_of(browser, f"{cluster.api_url()}/admin") as page:
        enter(page, name)
        yield page


def visit(page: Page, place: str) -> None:
    page.evaluate("place => { location.hash = place; }", f"#/{place}")
    page.reload()


def find_user(page: Page, name: str) -> None:
    visit(page, "~control/people")
    page.get_by_role("searchbox", name="Find by name").fill(name)
    until(page, name, ".folk")
    expect(page.locator(".folk tbody tr")).to_have_count(1)


def act_on(page: Page, name: str, item: str) -> None:
    page.get_by_role("button", name=f"What to do with {name}").click()
    page.get_by_role("menuitem", name=item).click()


def submit(page: Page) -> None:
    page.locator("dialog [type=submit]").click()
    page.locator("dialog").wait_for(state="detached")


def refuses(page: Page, words: str) -> None:
    until(page, words, "dialog")
    assert page.locator("dialog [type=submit]").is_disabled()


def test_the_page_reads_sizes_as_the_command_line_does(browser: Browser) -> None:
    def parsed(text: str) -> int | None:
        try:
            return parse_size(text)
        except Invalid:
            return None

    page = page_without_peer(browser)
    read = page.evaluate("async texts => texts.map((await import('/core/typed.js')).bytesIn)", list(SIZES))
    page.close()
    assert dict(zip(SIZES, read, strict=True)) == {text: parsed(text) for text in SIZES}
    with pytest.raises(Invalid, match="comma"):
        parse_size("2,000 GB")


def test_a_size_is_shown_as_it_is_understood(cluster: ClusterWorld, operator: Page) -> None:
    page, ann = operator, f"ann-{secrets.token_hex(4)}"
    send(cluster, "POST", "/v1/users", {"name": ann})
    find_user(page, ann)
    act_on(page, ann, "Quota")
    page.get_by_label("Space").fill("2,000 GB")
    refuses(page, "A comma can mean")
    page.get_by_label("Space").fill("2000 GB")
    until(page, "That is 1.8 TiB", "dialog")
    submit(page)
    assert cluster.json_of(f"/v1/users/{ann}")["limits"]["bytes"] == 2 * 10**12

    visit(page, "~control/peers")
    page.locator(".peer-table").get_by_role("link", name="peer-2").click()
    page.get_by_role("button", name="Capacity").click()
    page.get_by_role("textbox", name="Capacity").fill("500")
    until(page, "That is 500 bytes", "dialog")
    refuses(page, "500 B is too small")


def test_fewer_copies_show_what_the_data_survives_and_must_be_typed(
    cluster: ClusterWorld, operator: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = operator
    visit(page, "~control/ring")
    page.get_by_role("button", name="Number of copies").click()
    page.get_by_role("spinbutton", name="Copies").fill("1")
    refuses(page, "The other copies are deleted")
    assert "3 copies\t1 copy" in page.inner_text("dialog") and "survives fewer" in page.inner_text("dialog")
    expect(page.get_by_role("spinbutton", name="Copies")).to_be_focused()
    page.get_by_label("Type 1 to confirm").fill("1")
    expect(page.get_by_role("button", name="Apply")).to_be_enabled()

    atoll = Atoll(tmp_path, monkeypatch)
    atoll.use_real(cluster)
    monkeypatch.setattr("tools.cli.cluster.ringchange.can_ask", lambda: True)
    ran = atoll("ring", "set-replicas", "1", stdin=b"y\n")
    assert ran.code == 6 and "data survives the loss of" in ran.err and "Type 1 to delete" in ran.err
    assert cluster.json_of("/v1/cluster")["replicas"] == 3


def test_settings_of_a_bucket_mean_what_was_typed_and_reach_the_audit_log(
    cluster: ClusterWorld, operator: Page, bucket: str
) -> None:
    page = operator
    visit(page, f"~buckets/{bucket}")
    page.get_by_role("button", name="Change: Public access").click()
    page.get_by_label("Everybody, in some folders").check()
    page.get_by_label("Folders", exact=True).fill("/")
    refuses(page, "That is no folder")
    page.get_by_label("Everybody, in the whole bucket").check()
    submit(page)
    page.get_by_role("button", name="CORS").click()
    page.get_by_label("Sites").fill("https://a.example,https://b.example")
    refuses(page, "without commas")
    page.get_by_label("Sites").fill("https://a.example")
    page.get_by_label("Headers that pages may send").fill("Content-Type, Authorization")
    submit(page)
    (rule,) = cluster.json_of(f"/v1/buckets/{bucket}/cors")["rules"]
    assert rule["headers"] == ["Content-Type", "Authorization"]
    page.get_by_role("button", name="Add a rule: Lifecycle").click()
    page.get_by_label("Days until old versions are deleted").fill("7")
    page.get_by_label("Old versions to keep").fill("101")
    refuses(page, "up to 100")  # the peer's refusal would name the fields of the API

    visit(page, "~buckets")
    until(page, bucket)
    page.get_by_role("button", name="New bucket").click()
    page.get_by_label("Name", exact=True).fill(bucket)
    refuses(page, "exists already")
    page.get_by_label("Name", exact=True).fill(f"{bucket}-late")
    send(cluster, "PUT", f"/v1/buckets/{bucket}-late", {"shards": 1})
    page.get_by_role("button", name="Create").click()
    until(page, f"You have a bucket {bucket}-late already", "dialog")

    visit(page, "~control/log")
    until(page, "This is what the peers report")
    page.get_by_role("link", name="audit log").click()
    until(page, f"changed the bucket {bucket} (policy set, with public access", ".audit")


def test_the_page_and_the_command_line_doubt_the_same_prefixes_and_suffixes(browser: Browser) -> None:
    texts = [
        "",
        "a/",
        "/a",
        "../a",
        "a*",
        "a/ ",
        " a",
        "a/,b/",
        "a, b",
        "a, b/",
        "a\\b",
        "s3://a",
        ".a",
        ".a .b",
    ]
    page = page_without_peer(browser)
    doubted = page.evaluate(
        """async texts => {
            const { prefixMistake, suffixMistake } = await import('/buckets/prefixes.js');
            return texts.map(text => [!!prefixMistake(text), !!suffixMistake(text)]);
        }""",
        texts,
    )
    page.close()
    assert doubted == [[bool(filter_warnings(text)), bool(filter_warnings("", text))] for text in texts]


def test_a_setting_that_would_match_nothing_is_refused_or_saved_as_meant(
    cluster: ClusterWorld, operator: Page, bucket: str
) -> None:
    page = operator
    visit(page, f"~buckets/{bucket}")
    page.get_by_role("button", name="Change: Public access").click()
    page.get_by_label("Everybody, in some folders").check()
    for typed in ("pub/, other/", "/pub/"):
        page.get_by_label("Folders", exact=True).fill(typed)
        refuses(page, f"“{typed}”")
    page.get_by_role("button", name="Cancel").click()

    page.get_by_role("button", name="Add a rule: Lifecycle").click()
    page.get_by_label("Days until files are deleted").fill("3")
    for typed, why in {"/logs/": "like a path", "logs/*": "no wildcard", "logs/ ": "a space"}.items():
        page.get_by_label("Only names that begin with").fill(typed)
        refuses(page, why)
    page.get_by_role("button", name="Cancel").click()

    page.get_by_role("button", name="CORS").click()
    page.get_by_label("Sites").fill("https://bücher.example")
    page.get_by_label("Headers that pages may send").fill("Content-Type: text/plain")
    refuses(page, "not the name of a header")
    page.get_by_label("Headers that pages may send").fill("Content-Type; Authorization")
    page.get_by_label("Seconds").fill("9999999999")
    refuses(page, "seconds, up to 999999999")  # the peer's refusal would name the field of the API
    page.get_by_label("Seconds").fill("999999999")
    submit(page)
    (rule,) = cluster.json_of(f"/v1/buckets/{bucket}/cors")["rules"]
    assert rule["origins"] == ["https://xn--bcher-kva.example"]
    assert rule["headers"] == ["Content-Type", "Authorization"]


def test_suspending_versioning_asks_if_a_rule_then_deletes_for_good(
    cluster: ClusterWorld, operator: Page, bucket: str
) -> None:
    page, path = operator, f"/v1/buckets/{bucket}"
    send(cluster, "PUT", f"{path}/versioning", {"versioning": "enabled"})
    send(
        cluster,
        "PUT",
        f"{path}/lifecycle",
        {"rules": [{"filter": {"prefix": "logs/"}, "expire": {"days": 3}}]},
    )
    visit(page, f"~buckets/{bucket}")
    page.get_by_role("button", name="Suspend: Versioning").click()
    refuses(page, "for good. For files in “logs/”: files are deleted 3 days after")
    page.get_by_label("I understand that this cannot be undone").check()
    submit(page)
    assert cluster.json_of(path)["versioning"] == "suspended"


def test_a_corrected_address_ends_the_invitation_and_a_disabled_user_gets_no_mail(
    cluster: ClusterWorld, operator: Page
) -> None:
    page, ann = operator, f"ann-{secrets.token_hex(4)}"
    send(cluster, "POST", "/v1/users", {"name": ann, "email": f"{ann}@exmaple.org"})
    find_user(page, ann)
    assert "invited" not in page.inner_text(".folk")
    act_on(page, ann, "Invite by link")
    code = page.inner_text("dialog code").split("/")[-2]
    submit(page)
    until(page, "invited", ".folk")
    act_on(page, ann, "E-mail address")
    until(page, "still open stop working", "dialog")
    page.get_by_role("textbox", name="E-mail").fill(f"{ann}@example.org")
    assert not violations(page)
    submit(page)
    until(page, f"{ann}@example.org", ".folk")
    expect(page.locator(".folk")).not_to_contain_text("invited")
    reset = json.dumps({"code": code, "password": PASSWORD}).encode()
    assert len(code) == 32 and cluster.call("POST", "/v1/auth/reset", reset, authorised=False).status == 403

    url = send(cluster, "POST", f"/v1/users/{ann}/link", {"mail": True})["url"]
    reset = json.dumps({"code": url.partition("/#/~reset/")[2], "password": PASSWORD}).encode()
    assert cluster.call("POST", "/v1/auth/reset", reset, authorised=False).status == 204
    act_on(page, ann, "Mail a code")
    until(page, f"A mail to {ann}@example.org", ".toasts")
    act_on(page, ann, "Disable")
    until(page, "links and shares", "dialog")
    submit(page)
    until(page, "disabled", ".folk")
    act_on(page, ann, "Mail a code")
    until(page, f"No mail was sent, because {ann} is disabled", ".toasts")
