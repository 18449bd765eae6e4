"""`atoll setup --rows`, with real peers and a stand-in for systemd."""

import errno
import os
import tempfile
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from peer.runtime.machine.database_moves import Move, MovePlan
from peer.storage import relocation
from tests.support.deploy.stand_in import LocalHosts
from tests.support.storage.moves import reset
from tools.setup import steps, system

pytestmark = pytest.mark.slow


def test_setup_moves_the_databases_also_after_failures(tmp_path, monkeypatch):
    with closing(LocalHosts(tmp_path)) as site:
        server, ssd = site.machine("nas"), tmp_path / "ssd"
        server.setup()
        server.atoll("mb", "photos")
        server.atoll("put", __file__, "photos/kept")
        before = server.files()
        assert "is no directory" in server.attempt("setup", "--rows", ssd, "--yes").said
        ssd.mkdir()
        assert "1 database" in server.setup("--rows", ssd, "--dry-run")
        assert server.attempt("setup", "--rows", ssd).code == 6 and server.files() == before

        for error, code in ((OSError(errno.ENOSPC, "full"), 7), (KeyboardInterrupt(), 130)):
            with monkeypatch.context() as patch:
                patch.setattr(relocation, "exchange", Mock(side_effect=error))
                assert server.attempt("setup", "--rows", ssd, "--yes").code == code
            said = server.setup()
            assert "not all databases" in said and "starting the service" not in said and not os.listdir(ssd)

        assert "moved 1 database" in server.setup("--rows", ssd)
        assert (server.disk / "rows").resolve().parent == ssd
        assert "starting the service" not in server.setup("--rows", ssd)
        assert server.atoll("cat", "photos/kept") == Path(__file__).read_text()


def test_a_new_machine_takes_it_and_later_another_directory(tmp_path):
    with closing(LocalHosts(tmp_path)) as site:
        server = site.machine("nas")
        for ssd in (tmp_path / "first", tmp_path / "second"):
            ssd.mkdir()
            server.setup("--rows", ssd)
            assert (server.disk / "rows").resolve().parent == ssd
            drop_in = (server.system / "units/setup.conf").read_text()
            assert any(f'"-{path}"' in drop_in for path in (ssd, *ssd.parents))
        assert not os.listdir(tmp_path / "first")


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_the_move_has_only_the_rights_of_the_service(monkeypatch):
    monkeypatch.setattr(system, "run", Mock())
    with tempfile.TemporaryDirectory() as top:
        disk, ssd = Path(top, "disk"), Path(top, "ssd")
        reset(disk, ssd)
        for path in (top, *Path(top).rglob("*")):
            os.chown(path, 1234, 1234)
        (private := disk / "rows/private").touch(mode=0o600)
        plan, moves = Mock(warnings=[]), MovePlan(ssd, [Move(disk, "nas", 1)], [])
        steps._move_databases(plan, moves, 1234, 1234)
        assert "Permission denied" in plan.warnings.pop()
        private.unlink()
        steps._move_databases(plan, moves, 1234, 1234)
        assert {path.stat().st_uid for path in ssd.rglob("*")} == {1234} and not plan.warnings
    assert os.geteuid() == 0
