"""`make test-changed` finds the tests that a change concerns."""

import pytest

from tests import ROOT
from tests.support.changed import ALSO, GROUPS, concerned_tests, folders_of

PACKAGES = (
    *(f"peer/{group}/*" for group in GROUPS),
    "peer/*",
    "peer/base/*",
    "tools/*",
    "atoll/*",
    "atoll",
    "gossip",
    "ring",
    "tui",
)
INITS = [str(path.relative_to(ROOT)) for name in PACKAGES for path in ROOT.glob(f"{name}/__init__.py")]


def test_every_package_has_a_folder_of_tests_and_every_folder_a_package():
    assert [init for init in INITS if not any((ROOT / one).is_dir() for one in folders_of(init))] == []
    reached = tuple(f"{folder}/" for init in INITS for folder in folders_of(init) if folder != "tests")
    exempt = ("tests/unit/base/", "tests/cluster/base/", "tests/fuzz/")  # all tests concern the base
    assert [
        file for file in concerned_tests(["pyproject.toml"]) if not file.startswith(reached + exempt)
    ] == []


def test_the_table_names_only_what_exists():
    assert all((ROOT / "tests" / folder).is_dir() for folder in ALSO)
    known = {init.split("/")[-2] for init in INITS} | {"deploy", "tools"}
    assert {package for packages in ALSO.values() for package in packages.split()} <= known


@pytest.mark.parametrize(
    ("changed", "test"),
    [
        ("peer/gateway/console/web/drive/new.js", "tests/browser/test_console.py"),
        ("peer/services/backup/configurator.py", "tests/cluster/services/backup/test_backup_commands.py"),
        ("tools/clikit/audience.py", "tests/cluster/model/test_model.py"),  # by its import
        ("tests/support/model/laws.py", "tests/cluster/model/test_model.py"),  # through another helper
        (
            "tests/support/model/routes.py",
            "tests/cluster/model/test_model.py",
        ),  # `from package import module`
        ("tests/data/level-9.tar.xz", "tests/cluster/runtime/machine/test_serve_formats.py"),
        ("tests/sim/test_sim_backup.py", "tests/sim/test_sim_backup.py"),
    ],
)
def test_a_change_concerns_its_tests_but_not_all(changed, test):
    tests = concerned_tests([changed])
    assert test in tests
    assert "tests/unit/ring/test_ring_movement.py" not in tests
