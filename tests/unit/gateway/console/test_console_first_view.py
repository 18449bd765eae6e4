"""The weight of the scripts that show a folder."""

from tests.support.console.first_view import first_view

MOST_BYTES = 165_343
MOST_PACKED_BYTES = 65_928


def test_a_folder_is_shown_with_no_more_script_than_in_0_10() -> None:
    """Goal: what a folder does not need is loaded through `drive/later.js`."""
    files = first_view()
    sizes = {name: len(file.content) for name, file in files.items()}
    assert sum(sizes.values()) <= MOST_BYTES, sizes
    assert sum(len(file.packed) for file in files.values()) <= MOST_PACKED_BYTES, sizes
