"""What `atoll dev` shows below the live view, and prints without it."""

import shlex
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest

from tools.dev.layout import Layout
from tools.dev.view import atoll_command, heading_lines, panel_lines, start_command, try_commands


def test_the_seed_is_named_and_takes_no_further_row_of_80_columns(tmp_path: Path) -> None:
    layout = Layout(tmp_path, 3, 7400, 3)
    layout.admin_file.write_text("p" * 12)
    link = Mock(url=f"http://127.0.0.1:7401/#/~in/{'x' * 32}", expires=datetime.now(UTC))
    panel = panel_lines(layout, [], link)
    for lines in (panel, heading_lines(layout, link)):
        assert dict(lines)["seed"].startswith("127.0.0.1:7402 ") and "--join" in dict(lines)["seed"]
    assert len(panel) == 8 and "p" * 12 in panel[1][1]
    assert [heading for heading, _ in panel[-2:]] == ["credentials", "seed"], "these give way to the peers"
    assert all(
        len(text) <= 65 for _, text in (*panel[:3], panel[-1])
    )  # the others have paths of this machine


def test_commands_can_be_pasted_if_paths_have_spaces(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    script = tmp_path / "my atoll/atoll"
    script.parent.mkdir()
    script.touch()
    monkeypatch.setattr("sys.argv", [str(script)])
    layout = Layout(tmp_path / "my data", 3, 7400, 3)
    words = shlex.split(start_command(atoll_command(), layout, layout.places[0]))
    assert words == [str(script), "dev", "start", "peer-1", "--data", str(layout.data)]
    assert shlex.split(try_commands(atoll_command())[0]) == ["export", f"PATH={script.parent}:$PATH"]

    monkeypatch.setattr("sys.argv", ["-m"])
    monkeypatch.setattr("sys.executable", "/my atoll/python")
    _, alias = shlex.split(try_commands(atoll_command())[0])
    assert shlex.split(alias.removeprefix("atoll=")) == ["/my atoll/python", "-m", "atoll"]
