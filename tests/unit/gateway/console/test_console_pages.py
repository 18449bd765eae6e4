"""The files of the console, as peers send them."""

import hashlib
import posixpath
import re
from importlib import resources

from peer.gateway.console.pages import ASSETS, File, pages

FIRST_VIEW_BYTES = 82_000
_IMPORT = re.compile(r"""^(?:import|export)\s(?:[^"';]*?from\s*)?"(\.[^"]+)";""", re.MULTILINE)


def files() -> dict[str, File]:
    """The files by their path below `web/`."""
    return {path.removeprefix(ASSETS).partition("/")[2]: file for path, file in pages().assets.items()}


def loaded_with(*names: str) -> set[str]:
    """These modules and all modules that they import."""
    found, left, every = set[str](), list(names), files()
    while left:
        name = left.pop()
        if name not in found:
            found.add(name)
            folder = posixpath.dirname(name)
            imported = _IMPORT.findall(every[name].content.decode())
            left += [posixpath.normpath(posixpath.join(folder, one)) for one in imported]
    return found


def test_the_first_view_of_a_drive_is_small_and_loads_nothing_of_the_control_room() -> None:
    """Goal: the first view of a drive loads less than FIRST_VIEW_BYTES, and nothing of the control room."""
    every, needed = files(), loaded_with("start.js", "drive/drive.js") | {"style/page.css", "style/atoll.svg"}
    assert not any(name.startswith("control/") for name in needed)
    assert sum(len(every[name].packed) for name in needed) + len(pages().front.packed) < FIRST_VIEW_BYTES


def test_scripts_are_served_without_comments_and_keep_their_line_numbers() -> None:
    """Goal: scripts are sent without comments, and their code keeps its line numbers."""
    web = resources.files("peer.gateway.console").joinpath("web")
    for name, file in files().items():
        if name.endswith(".js"):
            sent, kept = file.content.decode().split("\n"), web.joinpath(name).read_text().split("\n")
            assert len(sent) == len(kept)
            assert {now for now, _ in zip(sent, kept, strict=True) if now} <= set(kept)
            lost = [old.strip() for now, old in zip(sent, kept, strict=True) if now != old]
            assert all(one.startswith(("/**", "*", "//")) for one in lost), name


def test_libraries_are_served_as_they_were_built_and_with_their_licences() -> None:
    vendor = resources.files("peer.gateway.console").joinpath("web/vendor")
    libraries = {name: file.content for name, file in files().items() if name.startswith("vendor/")}
    for digest, name in re.findall(r"(\w+)  \./(.+)", vendor.joinpath("SHA256SUMS").read_text()):
        built = vendor.joinpath(name).read_bytes()
        assert hashlib.sha256(built).hexdigest() == digest, name
        assert libraries.pop(f"vendor/{name}").splitlines()[1:] == built.splitlines()[1:]
        assert b"Permission is hereby granted" in built
    assert not libraries


def test_no_room_waits_for_a_library() -> None:
    needed = loaded_with("start.js", "drive/drive.js", "control/control.js")
    assert not [name for name in needed if name.startswith("vendor/")]
