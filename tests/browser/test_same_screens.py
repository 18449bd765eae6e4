"""`atoll status`, `atoll top` and the web UI agree during a join and a removal.

All three get the same recorded answers of a real peer, and the test reads what they draw.
"""

import json
import re
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import Page
from textual.pilot import Pilot

from atoll.client import Event
from peer.health.status.self_healing import mechanisms
from tests.support.api.fake_api import fake_cluster
from tests.support.cli.runner import Atoll
from tests.support.console.browser import browsers, page_without_peer
from tests.support.status.ring_changes import recorded
from tests.support.terminal.canned import play, screen, tell
from tui.app import TopApp
from tui.partitions.heatmap import COLOURS
from tui.partitions.ranks import MOVED, MOVING

Facts = dict[str, Any]
SIZE, SHARE = r"(?:< )?[\d.]+ (?:[KMGT]i)?B", r"[\d.]+ %"
CLASSES = "healthy|moving|moved|degraded|unavailable"
SHOW = """async (moment) => {
  const { overview } = await import("/control/overview/overview.js");
  const { ringPage } = await import("/control/ring/map.js");
  (await import("/link/events.js")).states.value = JSON.parse(moment);
  if (!document.body.children.length) document.body.append(...overview(), ringPage());
}"""
COLOUR = "one.style.getPropertyValue('--peer')"


def flat(text: str) -> str:
    return " ".join(text.split())


def by_peer(pattern: str, text: str) -> Facts:
    found = {name: rest for name, *rest in re.findall(rf"(peer-\d){pattern}", text)}
    assert found, text
    return found


def answers(text: str) -> list[tuple[str, str]]:
    found = re.findall(r"([A-Z][a-z]+(?: [a-z]+)+\?)\s+(\S+(?: [^\sA-Z]+)*)", text)
    assert len(found) >= 3, text
    return found


def table(text: str) -> Facts:
    """From the table of peers of status or top."""
    text = "\n".join(line for line in text.splitlines() if " rack " in line)
    return {
        "states": by_peer(r"(?: [*<])? {2,}(?:\S )?([a-z]+(?: [a-z]+)*?)(?:  .*| )rack", text),
        "space": by_peer(rf" .*? ({SIZE})[ /]+({SIZE})", text),
        "shares": by_peer(rf" .*? ({SHARE})", text),
    }


def progress(text: str) -> list[tuple[str, str]]:
    return re.findall(r"(\d+) of (\d+) partitions (?:have )?moved", text)


def of_status(atoll: Atoll) -> Facts:
    text = atoll("status").out
    return table(text) | {
        "title": text.partition(".")[0],
        "verdict": re.search(rf"^({CLASSES}): (tolerates [\w ]+)", text, re.MULTILINE).groups(),
        "answers": answers(text),
        "room": re.findall(f"oom for about ({SIZE})", text),
    }


async def of_top(app: TopApp, pilot: Pilot[None]) -> Facts:
    pages = []
    for key in "123":
        await pilot.press(key)
        await tell(app, pilot)
        pages.append(screen(app))
    overview, peers, ring = pages
    word, tolerance = re.search(r"([A-Z]+)  (.*?)  ", overview).groups()
    return table(peers) | {
        "verdict": (word.lower(), tolerance),
        "answers": answers(overview),
        "room": re.findall(f"oom +for about ({SIZE})", overview),
        "numbers": {name: label for label, name in re.findall(r"(\w) +(peer-\d) .*%", peers)},
        "legend": {
            match[2]: [
                match[1],
                app.screen.get_style_at(match.start(), y).bgcolor.get_truecolor().hex,
                match[3],
            ]
            for y, line in enumerate(ring.splitlines())
            for match in re.finditer(rf"(\w) +(peer-\d) +({SHARE})", line)
        },
        "partitions": {
            word: int(count) for word, count in re.findall(rf"({CLASSES}) ([1-9]\d*)", ring.splitlines()[2])
        },
        "progress": progress(ring),
        "transfers": set(re.findall(r"\d+ (?:from|to) peer-\d", ring)),
    }


def of_page(page: Page) -> Facts:
    def each(selector: str, value: str = "one.innerText") -> list[Any]:
        return page.locator(selector).evaluate_all(f"all => all.map(one => {value})")

    names = each(".peer-table .named a")
    numbers = dict(zip(names, each(".peer-table .owner", "one.dataset.label"), strict=True))
    assert dict(each(".arc", "[one.textContent, one.nextSibling.textContent]")) == numbers
    entries = each(
        ".owner-shares button",
        f"[one.children[1].firstChild.data, one.firstChild.innerText, {COLOUR}, one.children[2].innerText]",
    )
    legend = {name: rest for name, *rest in entries}
    assert each(".peer-table .owner", COLOUR) == [legend[name][1] for name in names]
    partitions: Counter[str] = Counter()
    for count, word in re.findall(rf"(\d+) ({CLASSES})", page.inner_text(".map-part .legend")):
        partitions[word] += int(count)
    return {
        "title": page.inner_text(".verdict h1"),
        "answers": answers("\n".join(each(".answers :is(span, b)"))),
        "room": re.findall(f"oom for about ({SIZE})", page.inner_text(".said")),
        "states": {name: [word] for name, word in zip(names, each(".peer-table .state"), strict=True)},
        "space": by_peer(f" .*? ({SIZE}), ({SIZE}) free", flat(page.inner_text(".peer-table"))),
        "shares": {name: [share] for name, (_, _, share) in legend.items()},
        "numbers": numbers,
        "legend": legend,
        "partitions": partitions,
        "progress": progress(page.inner_text(".changing")),
        "transfers": set(re.findall(r"(?<=[:,] )\d+ (?:from|to) peer-\d", page.inner_text(".owner-shares"))),
    }


def check_map(page: Page, legend: Facts) -> None:
    """Each peer colours as much of the map as the legend says, and nothing looks like a fault."""
    assert not page.locator(".band.down, .cells.degraded, .delayed, .arc:is(.dead, .unknown)").count()
    for word, colour in (("moved", COLOURS[MOVED]), ("moving", COLOURS[MOVING])):
        for cells in page.locator(f".cells.{word}").all():
            assert cells.evaluate("one => getComputedStyle(one).getPropertyValue('--health')") == colour
    turns: Counter[str] = Counter()
    for colour, length, path in page.locator(".band").evaluate_all(
        f"all => all.map(one => [{COLOUR}, one.firstChild.getTotalLength(), one.firstChild.getAttribute('d')])"
    ):
        turns[colour] += length / float(re.findall(r"A(\S+)", path)[0])
    for _, colour, share in legend.values():
        assert 100 * turns[colour] / turns.total() == pytest.approx(float(share[:-2]), abs=0.5)


def test_status_top_and_the_web_ui_agree_during_a_join_and_a_removal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    moments = recorded()
    status, top, web = [], [], []

    async def watch(app: TopApp, pilot: Pilot[None]) -> None:
        for moment in moments:
            await tell(app, pilot, *(Event(*event) for event in moment.items()))
            top.append(await of_top(app, pilot))

    monkeypatch.delenv("NO_COLOR", raising=False)
    play([], watch, size=(160, 32))
    with browsers() as browser:
        page = page_without_peer(browser)
        page.add_style_tag(url="/style/page.css")
        for moment in moments:
            page.evaluate(SHOW, json.dumps(moment))
            web.append(of_page(page))
            check_map(page, web[-1]["legend"])
    atoll = Atoll(tmp_path, monkeypatch)
    with fake_cluster() as peers:
        atoll.use(peers)
        for moment in moments:
            monkeypatch.setattr(peers, "view", lambda *_, moment=moment: moment["cluster"])
            status.append(of_status(atoll))

    differences = []
    for number, screens in enumerate(zip(status, top, web, strict=True)):
        for fact in sorted(set().union(*screens)):
            first, *others = (facts[fact] for facts in screens if fact in facts)
            if not others or any(other != first for other in others):
                differences.append(f"moment {number}, {fact}: {[facts.get(fact) for facts in screens]}")
    assert not differences, "\n".join(differences)
    assert {"Working, while peer-4 joins", "Working, while peer-2 leaves"} <= {
        facts["title"] for facts in web
    }
    assert all(any(facts[fact] for facts in top) for fact in top[0]), "a pattern finds nothing"


def test_the_web_ui_shows_the_figures_of_self_healing_that_the_peers_send() -> None:
    nodes: Any = [
        {"id": "1", "name": "peer-1", "state": "alive"},
        {"id": "2", "name": "peer-2", "state": "dead"},
    ]
    tallies = {field: {"count": 5, "last_us": 0} for field in ("read_repairs", "fetched", "taken_over")}
    report: Any = {"healing": {"hints": {"2": 110}, **tallies}}
    moment = recorded()[0] | {"requests": {"nodes": [], "self_healing": mechanisms(nodes, {"1": report}, 0)}}
    with browsers() as browser:
        page = page_without_peer(browser)
        page.add_style_tag(url="/style/page.css")
        page.evaluate(SHOW, json.dumps(moment))
        shown = flat(page.inner_text(".healing"))
    assert "110 hints wait for peer-2" in shown and "5 stale copies" in shown
