"""The scripts that the page needs to show a folder."""

from __future__ import annotations

import posixpath
import re

from peer.console.pages import File, pages

ENTRIES = ("start.js", "drive/drive.js")
_IMPORT = re.compile(r'^(?:import|export|\}) (?:[^"\n]*from )?"(\.[^"]+)";', re.MULTILINE)


def first_view() -> dict[str, File]:
    """Return ENTRIES and all that they import statically, as a peer serves them, by their paths below `web/`."""
    served = {path.split("/", 3)[3]: file for path, file in pages().assets.items()}
    found: dict[str, File] = {}
    waiting = list(ENTRIES)
    while waiting:
        if (name := waiting.pop()) not in found:
            found[name] = served[name]
            for other in _IMPORT.findall(served[name].content.decode()):
                waiting.append(posixpath.normpath(posixpath.join(posixpath.dirname(name), other)))
    return found
