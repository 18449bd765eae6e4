"""The grid of thumbnails, the viewer, and the address of a file."""

import json
import time
from pathlib import Path
from urllib.parse import unquote

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, page_of, set_pdf_viewer, until, violations
from tests.support.console.media import heic, video
from tests.support.console.photos import CAMERA, photo
from tests.support.console.steps import Owner, choose
from tests.support.effort import few
from tests.support.waiting import wait_until


def store(owner: Owner, key: str, content: bytes) -> None:
    """Store a file without a type, as boto3 does."""
    owner.store(key, body=content, Content_Type="binary/octet-stream")


def visit(page: Page, owner: Owner, path: str) -> None:
    page.goto(f"{owner.world.api_url()}/#/{owner.drive}/{path}")


def watch_previews(page: Page) -> list[str]:
    """The names of the files whose thumbnails the page asks for from now on."""
    asked: list[str] = []
    page.on(
        "request",
        lambda one: (
            one.url.endswith("?preview=small") and asked.append(unquote(one.url)[:-14].rpartition("/")[2])
        ),
    )
    return asked


def is_whole(page: Page, selector: str) -> bool:
    """Whether a portrait picture lies within the element around it."""
    picture = page.locator(selector)
    inner, outer = picture.bounding_box(), picture.locator("..").bounding_box()
    assert inner and outer
    return inner["width"] < inner["height"] <= outer["height"] + 1 and outer["height"] <= outer["width"] + 9


@pytest.mark.slow
def test_a_phones_album_has_thumbnails_and_says_what_cannot_play(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "pictures-phone")
        store(owner, "p/1.HEIC", heic(384, 512, orientation=6))
        store(owner, "p/2.MOV", video(codec="libx265", seed=1))
        store(owner, "p/3.MOV", video(256, 384, codec="libx265", sound=True, seed=2, rotation=-90))
        store(owner, "p/4.webm", video(codec="libvpx", container="webm", seed=3))
        store(owner, "p/5.heic", b"no picture")
        visit(page, owner, "p/")
        expect(page.locator(".tile img")).to_have_count(4)
        expect(page.locator(".tile img + .icon")).to_have_count(3)
        choose(page, "1.HEIC")
        until(page, "2024", "aside")
        page.keyboard.press("Enter")
        expect(page.locator(".large:not([aria-busy]) img")).to_have_js_property("naturalHeight", 512)
        until(page, "2024", ".viewer time")
        for words in ("cannot play this video", "only the sound"):
            page.get_by_role("button", name="Next file").click()
            until(page, words, ".viewer")
            expect(page.locator(".no-preview button")).to_have_text(["Download"])
        page.get_by_role("button", name="Next file").click()
        expect(page.locator(".viewer video")).to_have_js_property("videoWidth", 384)
        page.get_by_role("button", name="Next file").click()
        until(page, "it is damaged", ".viewer")


def test_pictures_are_shown_in_a_grid_and_a_viewer_that_has_an_address(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "pictures-ann")
        store(owner, "p/1 %#.jpg", photo(1200, 900, turned=True).ljust(600_000, b"\0"))
        store(owner, "p/2.jpg", b"no picture")
        for number in range(3, 8):
            store(owner, f"p/{number}.jpg", photo(40, 30))
        visit(page, owner, "p/")
        expect(page.locator(".tile img")).to_have_count(6)
        expect(page.locator(".tile [aria-busy]")).to_have_count(0)
        choose(page, "1 %#.jpg")
        assert is_whole(page, "#row-0 img") and is_whole(page, "aside .preview img")
        assert not violations(page)
        for key, name in (
            ("ArrowDown", "6.jpg"),
            ("ArrowRight", "7.jpg"),
            ("ArrowUp", "2.jpg"),
            ("ArrowLeft", "1 %"),
        ):
            page.keyboard.press(key)
            until(page, name, "[aria-selected=true]")

        folder = page.url
        page.keyboard.press("Enter")
        expect(page.locator(".large:not([aria-busy]) img")).to_have_js_property("naturalHeight", 1200)
        address = page.url
        assert address == folder + "1%20%25%23.jpg"
        page.keyboard.press("ArrowRight")
        until(page, "cannot show", ".viewer")
        page.get_by_role("button", name="Next file").click()
        until(page, "3 of 7", ".viewer")
        page.go_back()
        expect(page.locator(".viewer")).to_have_count(0)
        assert page.url == folder
        until(page, "3.jpg", "[aria-selected=true]")
        page.go_forward()
        until(page, "3 of 7", ".viewer")
        page.keyboard.press("Escape")
        expect(page).to_have_url(folder)

        page.get_by_role("button", name="Show as a list").click()
        expect(page.locator(".row:not(.tile)")).to_have_count(7)
        page.goto("about:blank")
        page.goto(address)
        until(page, "1 of 7", ".viewer")
        page.get_by_role("button", name="Close").click()
        expect(page).to_have_url(folder)
        expect(page.locator(".row:not(.tile)")).to_have_count(7)
        store(owner, "p/new.jpg", photo(40, 30))
        visit(page, owner, "p/new.jpg")
        until(page, "8 of 8", ".viewer")
        visit(page, owner, "p/gone.jpg")
        until(page, "“gone.jpg” is not in this list", ".toasts")
        assert not page.locator(".viewer").count()


@pytest.mark.slow
@pytest.mark.parametrize("width", [1280, 390])
def test_the_viewer_deletes_a_file_and_shows_the_next(
    cluster: ClusterWorld, browser: Browser, width: int
) -> None:
    """Goal: also among the hits of a search with a star; on a phone the actions have their names."""
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, f"pictures-at-{width}")
        for name in ("p/1.jpg", "p/2.jpg", "p/3.jpg", "p/3.jpg.txt"):
            store(owner, name, photo(40, 30))
        page.set_viewport_size({"width": width, "height": 800})
        visit(page, owner, "p/2.jpg")
        until(page, "2 of 4", ".viewer")
        if width == 390:
            page.get_by_role("button", name="Actions").click()
            until(page, "Open in a new tab", ".menu")
        page.locator(".viewer").get_by_role("menuitem" if width == 390 else "button", name="Delete").click()
        assert "3.jpg\n2 of 3" in until(page, "“2.jpg” deleted", ".viewer")
        page.get_by_role("button", name="Undo").click()
        until(page, "3 of 4", ".viewer")
        page.keyboard.press("ArrowRight")
        until(page, "4 of 4", ".viewer")

        page.goto(f"{cluster.api_url()}/#/~find/{owner.drive}/*.jpg")
        expect(page.locator("virtual-list .row")).to_have_count(3)
        choose(page, "3.jpg")
        if width != 390:
            page.keyboard.press("Enter")
        for left in (3, 2, 1):
            until(page, f"{left} of {left}", ".viewer")
            page.keyboard.press("Delete")
        expect(page.locator(".viewer")).to_have_count(0)
        until(page, "“1.jpg” deleted", ".toasts")


@pytest.mark.slow
def test_the_viewer_returns_to_where_it_was_opened(cluster: ClusterWorld, browser: Browser) -> None:
    """Goal: also from Recent and from a search, and if a key follows Escape at once."""
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "pictures-ben")
        store(owner, "a//../b.jpg", photo(40, 30))
        store(owner, "a/paper.pdf", b"%PDF-1.4")
        for place in ("~recent", f"~find/{owner.drive}/jpg"):
            page.goto(f"{cluster.api_url()}/#/{place}")
            page.get_by_text("b.jpg", exact=True).click()
            if place != "~recent":
                page.keyboard.press("Enter")
            expect(page.locator(".stage img")).to_be_visible()
            assert page.url.endswith("/a//../b.jpg")
            small = page.request.get(f"{page.locator('.stage img').get_attribute('src')}&preview=small")
            assert small.ok and CAMERA.encode() not in small.body()
            page.go_back()
            expect(page.locator(".viewer")).to_have_count(0)
            assert page.url.endswith(place)
        visit(page, owner, "a")
        expect(page).to_have_url(f"{cluster.api_url()}/#/{owner.drive}/a/")
        set_pdf_viewer(page, enabled=True)
        choose(page, "paper.pdf")
        for key in ("Enter", "Escape", "Enter"):
            page.keyboard.press(key)
        sent = page.request.head(str(page.locator(".stage iframe").get_attribute("src")))
        assert sent.headers["content-type"] == "application/pdf" and page.url.endswith("paper.pdf")
        for key in ("Escape", "Escape", "Escape"):
            page.keyboard.press(key)
        expect(page).to_have_url(f"{cluster.api_url()}/#/{owner.drive}/")


@pytest.mark.slow
def test_thumbnails_come_after_an_outage(cluster: ClusterWorld, browser: Browser) -> None:
    refusals = iter(range(4 * 6))  # a request tries three peers twice

    def refuse(route: Route) -> None:
        if route.request.method != "GET" or next(refusals, None) is None:
            return route.continue_()
        return route.fulfill(status=503, json={"error": {}}, headers={"Access-Control-Allow-Origin": "*"})

    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "pictures-503")
        for number in range(4):
            store(owner, f"p/{number}.jpg", photo(40, 30))
        page.route(lambda url: "preview=" in url, refuse)
        visit(page, owner, "p/")
        expect(page.locator(".tile img")).to_have_count(4)


SCREEN_IS_FILLED = """() => {
  const seen = [...document.querySelectorAll(".tile")].filter((one) => {
    const [box, list] = [one, one.closest("virtual-list")].map((it) => it.getBoundingClientRect());
    return box.top < list.bottom && box.bottom > list.top + 32;
  });
  return seen.every((one) => one.querySelector("img")) ? seen.length : 0;
}"""
FLING = """async () => {
  const list = document.querySelector("virtual-list");
  const times = [];
  list.scrollTop = 0;
  while (list.scrollTop + list.clientHeight < list.scrollHeight - 1) {
    list.scrollTop += 500;
    times.push(await new Promise(requestAnimationFrame));
  }
  return times.slice(1).map((time, at) => time - times[at]).sort((a, b) => a - b);
}"""


def fling(page: Page) -> str:
    """Scroll through the whole list, 500 pixels a frame, and say what the frames took."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})
    frames_ms = page.evaluate(FLING)
    metrics = {one["name"]: one["value"] for one in session.send("Performance.getMetrics")["metrics"]}
    session.detach()
    cpu_ms = 1000 * metrics["TaskDuration"] / len(frames_ms)
    median_ms, worst_ms = frames_ms[len(frames_ms) // 2], frames_ms[-1]
    return f"frames: median {median_ms:.0f} ms, worst {worst_ms:.0f} ms; {cpu_ms:.1f} CPU-ms each in the main thread"


def cpu_s(pid: int) -> float:
    """The CPU time of a process and all its descendants, also those that have ended."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    children = [
        one for task in Path(f"/proc/{pid}/task").iterdir() for one in (task / "children").read_text().split()
    ]
    return sum(map(int, fields[11:15])) / 100 + sum(cpu_s(int(one)) for one in children)


@pytest.mark.figures
def test_of_2000_photos_only_those_on_the_screen_are_decoded(browser: Browser, tmp_path: Path) -> None:
    """With `-s` it prints the times. The photos are copies of four, but the cache knows a preview by its key."""
    photos = few(400, 2000)
    with ClusterWorld(tmp_path, 3) as world, page_of(browser, world.api_url()) as page:
        owner = Owner(world, page, "pictures-many")
        originals = [photo(4000, 3000, seed=seed, turned=seed == 1, grain=True) for seed in range(4)]
        for seed, content in enumerate(originals):
            store(owner, f"{seed}.jpg", content)

        def copy(number: int) -> int:
            asked = json.dumps({"key": f"{number % 4}.jpg", "to_key": f"p/IMG_{number}.jpg"}).encode()
            return owner.call("POST", "/v1/buckets/<drive>/copy", asked).status

        assert set(map(copy, range(photos))) == {200}
        asked = watch_previews(page)
        before_s, began_s = sum(cpu_s(world.pid(one)) for one in range(3)), time.monotonic()
        visit(page, owner, "p/")
        wait_until(lambda: page.evaluate(SCREEN_IS_FILLED), "the first screen", PATIENCE_S)
        took_s, tiles = time.monotonic() - began_s, page.evaluate(SCREEN_IS_FILLED)
        expect(page.locator(".tile [aria-busy]")).to_have_count(0)
        used_s, first = sum(cpu_s(world.pid(one)) for one in range(3)) - before_s, len(asked)
        grid = fling(page)
        until(page, f"IMG_{photos - 1}.jpg", "virtual-list")
        expect(page.locator(".tile [aria-busy]")).to_have_count(0)
        assert not violations(page)
        assert first <= 40 and len(asked) - first <= 60 and page.locator(".tile").count() <= 40
        page.get_by_role("button", name="Show as a list").click()
        print(
            f"\nphotos of {len(originals[0]) / 1e6:.1f} MB; first screen: {tiles} tiles in {took_s:.2f} s;"
            f" {first} thumbnails for {used_s:.2f} CPU-seconds of the peers"
            f"\nscrolling to the end: {len(asked) - first} thumbnails\ngrid: {grid}\nlist: {fling(page)}"
        )
