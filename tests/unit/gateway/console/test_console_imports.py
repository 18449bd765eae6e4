"""How the page's modules import each other. Dynamic imports count; types, which stand in comments, do not."""

import posixpath
import re
from collections import defaultdict
from graphlib import TopologicalSorter

import pytest

from tests.support.console.first_view import served

_IMPORT = re.compile(r'(?:from |import |import\(|new URL\()"(\.[^"]+\.js)"')
_TYPE = re.compile(r"/\*\*.*?\*/", re.DOTALL)


def imports() -> dict[str, set[str]]:
    return {
        name: {
            posixpath.normpath(posixpath.join(posixpath.dirname(name), path))
            for path in _IMPORT.findall(_TYPE.sub("", file.content.decode()))
        }
        for name, file in served().items()
        if name.endswith(".js")
    }


def test_peers_serve_every_module_that_is_imported() -> None:
    graph = imports()
    assert not set().union(*graph.values()) - set(graph)


def test_no_modules_import_each_other_in_a_circle() -> None:
    TopologicalSorter(imports()).prepare()


@pytest.mark.parametrize("room", ["drive", "control"])
def test_no_folders_of_a_room_import_each_other_in_a_circle(room: str) -> None:
    folders = defaultdict[str, set[str]](set)
    for name, imported in imports().items():
        if (folder := posixpath.dirname(name)).startswith(f"{room}/"):
            folders[folder] |= set(map(posixpath.dirname, imported)) - {folder}
    assert folders
    TopologicalSorter(folders).prepare()
