"""The modes and times that other programs store with a file."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.base.filetimes import mode_text, modified_ns, permissions_of


@given(st.integers(0, 0o7777), st.booleans())
def test_a_mode_is_read_as_each_program_writes_it(bits, is_folder):
    mode = (0o40000 if is_folder else 0o100000) | bits
    for metadata in (
        {"mode": mode_text(bits, is_folder=is_folder)},
        {"mode": f"{mode:o}"},  # rclone
        {"mode": str(mode)},  # s3fs
        {"s3cmd-attrs": f"gid:0/md5:00/mode:{mode}/mtime:1"},
        {"mc-attrs": f"atime:1#5/mode:{mode}"},
    ):
        assert permissions_of(metadata, is_folder=is_folder) == bits & 0o777
        assert permissions_of(metadata, is_folder=not is_folder) is None


@pytest.mark.parametrize("text", ["", "644", "700", "755", "777", "0700", "fast", "9" * 30])
def test_other_values_are_no_mode(text):
    assert permissions_of({"mode": text}) is permissions_of({"mode": text}, is_folder=True) is None


def test_a_folder_that_s3fs_has_made_has_a_mode_without_a_type():
    assert permissions_of({"mode": "448"}, is_folder=True) == 0o700


@pytest.mark.parametrize(("text", "part_ns"), [("1577836800", 0), ("1577836800#5", 5), ("1577836800#0", 0)])
def test_the_time_that_mc_has_stored_is_read(text, part_ns):
    assert modified_ns({"mc-attrs": f"atime:9#9/mtime:{text}/uid:0"}, 7) == 1577836800 * 10**9 + part_ns
