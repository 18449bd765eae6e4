"""The scripts that the page needs to show a folder."""

import posixpath
import re

from peer.gateway.console.pages import File, pages

ENTRIES = ("start.js", "drive/drive.js")
_IMPORT = re.compile(r'^(?:import|export|\}) (?:[^"\n]*from )?"(\.[^"]+)";', re.MULTILINE)


def served() -> dict[str, File]:
    """Return the page's files by their paths below `web/`."""
    return {path.split("/", 3)[3]: file for path, file in pages().assets.items()}


def first_view() -> dict[str, File]:
    """Return ENTRIES and all that they import statically, as a peer serves them, by their paths below `web/`."""
    files = served()
    found: dict[str, File] = {}
    waiting = list(ENTRIES)
    while waiting:
        if (name := waiting.pop()) not in found:
            found[name] = files[name]
            for other in _IMPORT.findall(files[name].content.decode()):
                waiting.append(posixpath.normpath(posixpath.join(posixpath.dirname(name), other)))
    return found
