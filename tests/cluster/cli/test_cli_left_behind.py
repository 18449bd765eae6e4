"""What the command and the web UI remove under a file's former names."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from atoll.client.model import VersionInfo
from tools.cli.data.left_behind import left_behind

SCRIPTS = Path(__file__).parents[3] / "peer/gateway/console/web/drive/versions"
MARKERS = {
    "deleted": {},
    "moved": {"moved": True},
    "rewound": {"batch": "rewind-1"},
    "uncovered": {"batch": "rewind-1", "passed": True},
}
FIRST = "a4 moved>z, a1 old"
VIA_B = "b9 moved>z, b6 y, b5 {}, b3 new<a2, a4 moved>b, a1 old"
CASES = {
    "one rename": (f"z9 deleted, z3 new<a2, {FIRST}", "a1", "a1"),
    "two renames": ("z9 deleted, z7 newer<b6, b8 moved>z, b3 new<a2, a4 moved>b, a1 old", "a1 b3", "a1 b3"),
    "an earlier file left, too": ("z9 deleted, z6 new<a5, a7 moved>z, a4 old, a3 moved>c, a1 other", "a4", "a4"),
    "a deletion before": ("z9 deleted, z6 new<a5, a7 moved>z, a4 old, a3 deleted, a1 other", "a1 a4", "a4"),
    "a namesake": (f"z9 deleted, z3 new<a2, a8 other, {FIRST}", "a1", ""),
    "a namesake left, too": (f"z9 deleted, z3 new<a2, a8 moved>z, a6 other, {FIRST}", "a1", ""),
    "a rewind has brought it back": (f"z9 deleted, z3 new<a2, a8 edited, a7 new, {FIRST}", "", ""),
    "a restore has brought it back": (f"z9 deleted, z3 new<a2, a7 old, {FIRST}", "", ""),
    "brought back and deleted": (f"z9 deleted, z3 new<a2, a8 deleted, a7 old, {FIRST}", "a1", ""),
    "a rewind has deleted it": (f"z9 rewound, z3 new<a2, {FIRST}", "", ""),
    "it was moved on": (f"z9 deleted, z8 other, z7 moved>c, z3 new<a2, {FIRST}", "", ""),
    "another only passed through": (
        f"z9 uncovered, z8 other<c6, z7 deleted, z3 new<a2, {FIRST}, c9 moved>z, c1 own", "a1", "a1",
    ),
    "rewound at a former name": (f"z9 deleted, z8 x<b7, {VIA_B.format('rewound')}", "b3 b6", "b6"),
    "uncovered at a former name": (f"z9 deleted, z8 x<b7, {VIA_B.format('uncovered')}", "b3 b6", "b6"),
}  # fmt: skip
"""The listing with the deleted file z, the versions that go with it in the web UI, and those that the command removes.
`z3 new<a2` was renamed from version 2 of a."""
PAGE = """
import { leftBehind } from "./left-behind.js";
import { Pasts } from "./pasts.js";
const found = [];
for (const rows of JSON.parse(Deno.args[0])) {
  const list = async ({ key, version }) => rows.filter((one) => one.key === key && (!version || one.version < version));
  const [past] = new Pasts().take(await list({ key: "z" }), true);
  const entries = (await leftBehind(past.former, list)).flatMap((name) => name.entries);
  found.push(entries.filter((one) => !one.marker).map((one) => one.key + one.version).sort().join(" "));
}
console.log(JSON.stringify(found));
"""


def listed(text: str) -> list[dict]:
    rows = []
    for (key, version), what in map(str.split, text.split(",")):
        what, _, to = what.partition(">")
        etag, _, former = what.partition("<")
        names = (
            [{"bucket": "box", "key": former[0], "version": former[1], "has_older": True}] if former else []
        )
        more = {"marker": True, **MARKERS[what]} if what in MARKERS else {"etag": etag, "moved_from": names}
        latest = all(row["key"] != key for row in rows)
        common = {
            "key": key,
            "version": version,
            "latest": latest,
            "modified": f"2026-01-0{version}T00:00:00Z",
        }
        common["moved_to"] = {"bucket": "box", "key": to} if to else None
        rows.append(common | {"size": int(what not in MARKERS)} | more)
    return rows


@pytest.mark.parametrize("case", CASES)
def test_the_command_finds_the_history_of_a_file_and_no_other(case):
    infos = [VersionInfo.from_json("box", row) for row in listed(CASES[case][0])]

    def list_versions(bucket, key, after):
        return (info for info in infos if info.key == key and info.version < (after or "z"))

    names = left_behind(list_versions("box", "z", None), list_versions, lambda bucket, key: key == "z")
    found = sorted(info.key + info.version for name in names for info in name.versions if not info.marker)
    assert " ".join(found) == CASES[case][2]


def test_the_web_ui_finds_the_history_that_it_shows():
    listings = json.dumps([listed(text) for text, *_ in CASES.values()])
    command = [Path(sys.executable).with_name("deno"), "eval", PAGE, listings]
    ran = subprocess.run(command, cwd=SCRIPTS, capture_output=True, check=True, timeout=120)
    assert dict(zip(CASES, json.loads(ran.stdout), strict=True)) == {case: CASES[case][1] for case in CASES}
