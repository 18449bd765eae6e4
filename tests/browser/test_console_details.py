"""A file's details, tables and Markdown, in a real browser with real peers."""

import base64
import gzip
import hashlib
import random
import re
from collections.abc import Iterator
from datetime import UTC, datetime
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, page_of, set_pdf_viewer, until, violations
from tests.support.console.media import video
from tests.support.console.photos import photo
from tests.support.console.steps import Owner, choose, register, upload
from tests.support.s3.customer_keys import SSE_C
from tests.support.s3.world import boto
from tests.support.screens.content import picture

BUCKET = "details-dan"
_folders = count()


class Desk:
    """A signed-in page, and an S3 client that stores files in one folder of its drive."""

    def __init__(self, page: Page, s3: Any) -> None:
        self.page, self.s3, self.folder = page, s3, f"f{next(_folders)}"

    def put(self, name: str, body: bytes, **more: Any) -> None:
        self.s3.put_object(Bucket=BUCKET, Key=f"{self.folder}/{name}", Body=body, **more)

    def select(self, name: str) -> None:
        if self.page.locator(".viewer").count():
            self.page.keyboard.press("Escape")
            self.page.locator(".viewer").wait_for(state="detached")
            # The viewer steps back in the history, which would undo the next change of the address.
            expect(self.page).to_have_url(re.compile("/$"))
        self.page.evaluate("to => location.hash = to", f"#/{BUCKET}/{self.folder}/")
        choose(self.page, name)

    def open(self, name: str, words: str) -> str:
        self.select(name)
        self.page.keyboard.press("Enter")
        return until(self.page, words, ".viewer")

    def cells(self) -> list[list[str]]:
        rows = "rows => rows.map(row => [...row.cells].slice(1).map(cell => cell.textContent))"
        return list(self.page.locator(".viewer tr").evaluate_all(rows))


@pytest.fixture(scope="module")
def signed_in(cluster: ClusterWorld, browser: Browser) -> Iterator[tuple[Page, Any]]:
    with page_of(browser, cluster.api_url()) as page:
        page.context.grant_permissions(["clipboard-read", "clipboard-write"])
        key = Owner(cluster, page, "details-dan").call("POST", "/v1/keys", b'{"label": "s3"}').json
        s3 = boto(cluster, key=(key["access_key"], key["secret_key"]))
        s3.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
        yield page, s3


@pytest.fixture
def desk(signed_in: tuple[Page, Any]) -> Desk:
    return Desk(*signed_in)


def test_the_details_show_what_an_s3_client_stored_and_copy_it(desk: Desk, cluster: ClusterWorld) -> None:
    page, name = desk.page, "deed #1 ü.bin"
    metadata = {
        "by": "<b>Ann</b>",
        "mtime": "1560000000.5",
        "md5chksum": base64.b64encode(hashlib.md5(b"deed").digest()).decode(),
    }
    desk.put(
        name, b"deed", ChecksumAlgorithm="SHA256", Metadata=metadata, Tagging="house=Troms%C3%B8",
        ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=datetime(2099, 6, 15, tzinfo=UTC),
        ObjectLockLegalHoldStatus="ON",
    )  # fmt: skip
    desk.select(name)
    folded = until(page, "Tromsø", "aside")
    assert not any(words in folded for words in ("s3://", "URL", "Checksums"))
    page.get_by_text("For developers").click()
    text = until(page, "Checksums", "aside")
    assert all(words in text for words in ("Tromsø", "<b>Ann</b>", "June 2099", "governance", "Legal hold"))
    assert "2019" in text and "mtime" not in text and "md5chksum" not in text
    wanted = {
        "SHA-256": hashlib.sha256(b"deed").hexdigest(),
        "ETag and MD5": hashlib.md5(b"deed", usedforsecurity=False).hexdigest(),
        "S3": f"s3://{BUCKET}/{desk.folder}/{name}",
        "URL": f"{desk.s3.meta.endpoint_url}/{BUCKET}/{desk.folder}/deed%20%231%20%C3%BC.bin",
    }
    for label, value in wanted.items():
        button = page.get_by_role("button", name=f"Copy {label}", exact=True)
        button.click()
        button.locator(".icon-check").wait_for()
        assert page.evaluate("navigator.clipboard.readText()") == value
    assert not violations(page)

    # A stated MD5 is shown only if it is not the ETag. The section stays unfolded for the next file.
    upload = {"Bucket": BUCKET, "Key": f"{desk.folder}/stated"}
    upload["UploadId"] = desk.s3.create_multipart_upload(**upload, Metadata={"md5chksum": "A" * 22 + "=="})[
        "UploadId"
    ]
    part = {"PartNumber": 1, "ETag": desk.s3.upload_part(**upload, PartNumber=1, Body=b"deed")["ETag"]}
    desk.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    desk.select("stated")
    assert "0" * 32 in until(desk.page, "MD5, as the uploader stated it", "aside")


def test_a_photo_tells_when_it_was_taken_and_its_pixels(desk: Desk) -> None:
    desk.put("a.jpg", photo(400, 300, turned=True))
    desk.select("a.jpg")
    assert "1 June 2024 at 12:30:00" in until(desk.page, "300 × 400", "aside")


def test_a_preview_is_accessible_and_opens_the_viewer(desk: Desk) -> None:
    page = desk.page
    desk.put("letter.txt", b"Dear reader")
    desk.select("letter.txt")
    until(page, "Dear reader", "aside")
    assert not violations(page)
    page.get_by_role("button", name="Open letter.txt").click()
    until(page, "Dear reader", ".viewer")


def test_the_controls_of_a_films_preview_can_be_reached(desk: Desk) -> None:
    desk.put("film.webm", video(codec="libvpx", container="webm"))
    desk.select("film.webm")
    desk.page.locator("aside video").hover()  # fails if something covers it


def test_csv_is_a_table_in_any_usual_form_and_its_cells_stay_text(desk: Desk) -> None:
    page, rows = desk.page, [["Ort", "Preis"], ["Tromsø <img src=x>", "1,5 €"]]
    forms = {"a.csv": (";", "cp1252"), "b.tsv": ("\t", "utf-16")}
    for name, (separator, encoding) in forms.items():
        desk.put(name, "".join(separator.join(row) + "\r\n" for row in rows).encode(encoding))
    desk.put("d.csv", "имя,да\nАня,нет\n".encode("cp1251"))
    for name in forms:
        desk.open(name, "1 row, 2 columns")
        assert desk.cells() == rows
    page.get_by_role("button", name="Text", exact=True).click()
    until(page, "Ort\tPreis", ".viewer")
    desk.open("d.csv", "1 row")
    page.get_by_label("Encoding").select_option("Cyrillic")
    until(page, "Аня", ".viewer")
    page.get_by_label("Separator").select_option("None")
    until(page, "Аня,нет", ".viewer")
    tables = {
        "2 rows, 1 column": [["Amount"], ["12,50"], ["7,25"]],
        "2 rows, 3 columns": [["Name", "", ""], ["Ann", "red", "Oslo"], ["Ben", "blue", "Rome"]],
    }
    for extent, table in tables.items():
        desk.folder += "-next"
        desk.put("e.csv", "\n".join(map(",".join, table)).encode())
        desk.open("e.csv", extent)
        assert desk.cells() == table


def test_a_browser_without_a_pdf_viewer_offers_the_download(desk: Desk) -> None:
    desk.put("paper.pdf", b"%PDF-1.4")
    set_pdf_viewer(desk.page, enabled=False)
    desk.open("paper.pdf", "cannot show a PDF")
    assert not desk.page.locator(".viewer iframe, .preview iframe").count()
    with desk.page.expect_download() as saved:
        desk.page.locator(".no-preview").get_by_role("button", name="Download").click()
    assert saved.value.path().read_bytes() == b"%PDF-1.4"


def test_a_file_and_a_folder_do_not_get_the_same_name(desk: Desk) -> None:
    page, dialog = desk.page, desk.page.locator("dialog")
    names = ["plan", "sub/plan/a.txt"]
    for name in names:
        desk.put(name, b"x")

    def refused(label: str, typed: str, words: str) -> None:
        dialog.get_by_label(label, exact=True).fill(typed)
        page.keyboard.press("Enter")
        until(page, words, "dialog")
        dialog.get_by_role("button", name="Cancel").click()

    desk.select("plan")
    page.keyboard.press("F2")
    refused("Name", "sub", "A folder there is called “sub”")
    page.locator("virtual-list").press("Control+x")
    page.locator("virtual-list").press("Escape")
    page.get_by_role("button", name="New folder").click()
    refused("Name", "plan", "A file there is called “plan”")
    page.locator("virtual-list").get_by_text("sub", exact=True).dblclick()
    expect(page).to_have_url(re.compile("/sub/$"))
    choose(page, "plan")
    page.keyboard.press("Control+v")
    until(page, "A folder there is called “plan”", ".toasts")
    stored = desk.s3.list_objects_v2(Bucket=BUCKET, Prefix=f"{desk.folder}/")["Contents"]
    assert [entry["Key"].partition("/")[2] for entry in stored] == names


def test_markdown_is_formatted_runs_nothing_and_loads_nothing_from_elsewhere(desk: Desk) -> None:
    page, elsewhere = desk.page, "http://pictures.invalid/seen.png"
    desk.put("sky.png", picture("#000000", "#ffffff", "#000000", "#ffffff", width=7, height=4))
    desk.put(
        "notes.md",
        f"# Plan\n\n**bold** [run](javascript:alert(1)) [ftp](ftp://a.invalid) [web](https://example.org/)\n\n"
        f"![own](sky.png) ![foreign]({elsewhere}) <img src={elsewhere} onerror=alert(1)>\n\n"
        "<script>alert(1)</script>\n\n<iframe src=/></iframe><form action=/><input></form>\n".encode(),
    )
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    desk.open("notes.md", "Formatted")
    shown = page.locator(".viewer .rendered")
    assert shown.get_by_role("heading").inner_text() == "Plan" and shown.locator("strong").count() == 1
    assert shown.get_by_alt_text("own").evaluate("one => one.decode().then(() => one.naturalWidth)") == 7
    links = shown.locator("a").evaluate_all("all => all.map(one => one.href)")
    assert links == ["https://example.org/", elsewhere, elsewhere]
    assert shown.locator("script, iframe, form, input, img").count() == 1
    assert elsewhere not in asked
    page.get_by_role("button", name="Text", exact=True).click()
    until(page, "<script>alert(1)</script>", ".viewer")


@pytest.mark.slow
def test_a_text_that_is_stored_compressed_is_shown_or_says_why_not(desk: Desk) -> None:
    text = "first line\n" + random.Random(1).randbytes(30_000).hex()
    desk.put("a.log", gzip.compress(text.encode()), ContentEncoding="gzip")
    desk.put("b.log", b"not compressed at all", ContentEncoding="gzip")
    desk.select("a.log")
    until(desk.page, "first line", "aside")
    desk.open("a.log", text[-20:])
    desk.open("b.log", "stored as “gzip”, and the browser cannot unpack it")


@pytest.mark.slow
def test_the_panel_tells_of_the_open_folder_and_can_be_closed(desk: Desk) -> None:
    page = desk.page
    desk.put("a.txt", b"a")
    desk.put("b.zip", b"bb")
    desk.select("b.zip")
    page.keyboard.press("Escape")
    until(page, "1 archive", "aside")
    expect(page.locator("aside .developers")).to_contain_text(f"s3://{BUCKET}/{desk.folder}/")
    width = "one => one.clientWidth"
    before = page.locator("virtual-list").evaluate(width)
    page.get_by_role("button", name="Panel with details").click()
    page.reload()
    desk.select("b.zip")
    assert page.locator("virtual-list").evaluate(width) > before + 300
    page.get_by_role("button", name="Details", exact=True).click()
    expect(page.locator("dialog")).to_contain_text("Checksums")
    page.keyboard.press("Escape")
    page.get_by_role("button", name="Panel with details").click()
    expect(page.locator("aside")).to_contain_text("Checksums")
    assert page.locator(".to-panel:focus").count()


@pytest.mark.slow
def test_a_large_table_shows_its_beginning_and_grows_while_it_is_scrolled(desk: Desk) -> None:
    page = desk.page
    table = "n,square\n" + "".join(f"{n},{n * n}\n" for n in range(200_000))
    desk.put("plain.csv", table.encode())
    desk.put("packed.csv", gzip.compress(table.encode()), ContentEncoding="gzip")
    desk.put("long.md", b"# a\n" * 300_000)
    for name in ("plain.csv", "packed.csv"):
        desk.open(name, "The first 20,000 rows")
        assert len(desk.cells()) < 2000
        page.locator(".viewer .ending").scroll_into_view_if_needed()
        until(page, str(1000 * 1000), ".viewer")
    desk.open("long.md", "Shown as text. It is too large")


@pytest.mark.slow
def test_details_that_cannot_be_read_say_so_and_are_asked_for_again(desk: Desk) -> None:
    page = desk.page
    desk.put("a.bin", b"a")
    page.route(
        "**/v1/buckets/*/details/**",
        lambda route: route.fulfill(status=500, json={"error": {"message": "it broke"}}),
    )
    desk.select("a.bin")
    until(page, "could not be read. It broke", "aside")
    page.unroute_all()
    page.get_by_role("button", name="Try again").click()
    expect(page.locator("aside")).to_contain_text("Checksums")


@pytest.mark.slow
def test_links_in_markdown_lead_to_its_headings_and_to_other_files(desk: Desk) -> None:
    page = desk.page
    desk.put("sub/a b.csv", b"x,y\n1,2\n")
    desk.put(
        "index.md", b"[down](#the-end)\n\n" + b"line\n\n" * 100 + b"## The end\n\n[table](sub/a%20b.csv)"
    )
    desk.open("index.md", "Formatted")
    page.get_by_role("link", name="down", exact=True).click()
    expect(page.get_by_role("heading", name="The end")).to_be_in_viewport(timeout=PATIENCE_S * 1000)
    page.get_by_role("link", name="table", exact=True).click()
    until(page, "1 row, 2 columns")
    page.go_back()
    until(page, "Formatted")


@pytest.mark.slow
def test_a_file_of_an_encrypted_drive_says_so_and_is_formatted(browser: Browser, tmp_path: Path) -> None:
    (key := tmp_path / "master").write_text("ab" * 32)
    key.chmod(0o600)
    with (
        ClusterWorld(tmp_path / "peers", 1, replicas=1, options=["--encryption-key-file", str(key)]) as world,
        page_of(browser, world.api_url()) as page,
    ):
        register(page, "details-eve")
        (tmp_path / "a.md").write_text("# Secret *plan*")
        upload(page, tmp_path / "a.md")
        until(page, "1 file stored")
        choose(page, "a.md")
        until(page, "Encrypted", "aside")
        expect(page.locator("aside .rendered em")).to_have_text("plan", timeout=PATIENCE_S * 1000)


@pytest.mark.slow
def test_a_file_under_its_owners_key_says_why_it_is_not_shown_or_saved(desk: Desk) -> None:
    page, saved = desk.page, list[object]()
    page.on("download", lambda one: saved.append(one))
    desk.put("secret.jpg", photo(600, 400), ContentType="image/jpeg", **SSE_C)
    desk.put("open.jpg", photo(600, 400), ContentType="image/jpeg")
    desk.select("secret.jpg")
    until(page, "so it cannot be opened here")
    page.get_by_role("button", name="Download").last.click()
    until(page, "Only an S3 program with that key", ".toasts")
    desk.open("secret.jpg", "Only an S3 program with that key")
    assert not page.locator(".viewer img").count()
    desk.select("secret.jpg")
    page.keyboard.press("Control+a")
    page.get_by_role("button", name="Download").last.click()
    until(page, "cannot go into a zip file", ".toasts")
    assert not saved
