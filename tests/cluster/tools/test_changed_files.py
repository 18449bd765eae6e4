"""`make test-changed` asks git for the files of a change."""

import subprocess

from tests.support.changed import changed_files


def test_committed_moved_and_new_files_count(tmp_path):
    def git(*words):
        subprocess.run(["git", "-c", "user.name=t", "-c", "user.email=", *words], cwd=tmp_path, check=True)

    git("init")
    for name in ("kept", "moved", "committed"):
        (tmp_path / name).write_text(name)
        git("add", name)
        git("commit", "--no-gpg-sign", "-m", name)
    git("mv", "moved", "there")
    (tmp_path / "new ü").touch()
    assert changed_files("HEAD~1", tmp_path) == ["committed", "moved", "there", "new ü"]
