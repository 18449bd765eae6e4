"""Goal: people who use a screen reader or do not see well can use every screen of the console."""

from collections.abc import Callable
from statistics import median

import pytest

from peer.gateway.console.pages import pages
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, violations
from tests.support.effort import FULL, few
from tests.support.screens.content import fill
from tests.support.screens.scenes import SCENES
from tests.support.screens.taking import SignedInBrowser

CHECKED_ELSEWHERE = {"drive-preview", "drive-share", "you", "peer"}
"""Other tests run axe on these screens."""
DARK = {"sign-in", "drive-selected", "overview", "ring"}


def test_axe_finds_no_accessibility_problem_on_the_screens_of_a_healthy_cluster(
    cluster: ClusterWorld,
) -> None:
    """Goal: axe finds nothing wrong on any screen, except that costly scenes and those with a peer down are left out. The
    dark theme is checked for contrast alone, because it differs only in its colours. CI leaves out
    CHECKED_ELSEWHERE, and checks the dark theme only on DARK."""
    content = fill(cluster, "-screens", small=True)
    cheap = (scene for scene in SCENES if not scene.costly and not scene.down)
    scenes = [scene for scene in cheap if FULL or scene.name not in CHECKED_ELSEWHERE]
    wrong = []
    with browsers() as browser:
        stage = SignedInBrowser(browser, cluster.api_url(), content, 1440, 900)
        for scene, page in stage.tour(scenes, fresh=FULL):
            wrong.append(violations(page))
            if FULL or scene.name in DARK:
                page.emulate_media(color_scheme="dark")
                wrong.append(violations(page, "color-contrast"))
                page.emulate_media(color_scheme="light")
        stage.close()
    assert not any(wrong), "\n".join(wrong)


SEEN = """new MutationObserver(() => {
  if (!window.seen_ms && document.querySelector("virtual-list .row")) window.seen_ms = performance.now();
}).observe(document, { subtree: true, childList: true })"""
LOADED = """performance.getEntriesByType("resource")
  .filter(one => one.startTime < window.seen_ms && one.name.includes("/assets/"))
  .reduce((sum, one) => sum + one.encodedBodySize, 0)"""
TIMES = few(2, 12)


@pytest.mark.figures
def test_load_time_and_size_of_the_first_view_are_recorded(
    cluster: ClusterWorld, record_property: Callable[..., None]
) -> None:
    """Measure how fast a signed-in user sees a folder if the browser has no file of the page in its cache: the milliseconds
    from the request for the page to its first text, and to the names of the files."""
    content = fill(cluster, "-first", small=True)
    scene = next(scene for scene in SCENES if scene.name == "drive")
    words, names = [], []
    with browsers() as browser:
        stage = SignedInBrowser(browser, cluster.api_url(), content, 1440, 900)
        for _ in range(TIMES):
            stage.forget_files(scene.who)
            with stage.opened(scene, SEEN) as page:
                words.append(
                    page.evaluate("performance.getEntriesByName('first-contentful-paint')[0].startTime")
                )
                names.append(page.evaluate("window.seen_ms"))
                loaded = page.evaluate(LOADED)
        stage.close()
    for what, found in (("first words", words), ("names of files", names)):
        record_property(f"{what}, ms", f"best {min(found):.0f}, median {median(found):.0f}")
    record_property("loaded until then, KB", round(loaded / 1000))
    files = [pages().front, *pages().assets.values()]
    record_property("the whole page, KB", round(sum(len(file.packed) for file in files) / 1000))
