"""Goal: Atoll imports no package that is installed only because another one needs it."""

import re
import sys
import tomllib
from importlib.metadata import packages_distributions

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests import ROOT
from tests.support.sources import PACKAGES, assert_none, sources

# Parsing all files would take seconds. ruff allows only one module in each statement.
IMPORT = re.compile(
    r"""^\ *from\ (\w+)[\w.]*\ import\b
    | ^\ *import\ (\w+)[\w.]*(?:\ as\ \w+)?(?:\ +\#.*)?$
    | import_module\(f?"(\w+)""",
    re.MULTILINE | re.VERBOSE,
)


def test_every_imported_package_is_declared() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    requirements = project["dependencies"] + project["optional-dependencies"]["media"]
    declared = {canonicalize_name(Requirement(line).name) for line in requirements}
    providers = packages_distributions()
    importers = {"".join(groups): file for file, text in sources().items() for groups in IMPORT.findall(text)}
    assert {"aiohttp", "PIL", "segno"} <= importers.keys()
    assert_none(
        f"{importers[module]} imports {module}, which pyproject.toml lacks"
        for module in importers.keys() - sys.stdlib_module_names - set(PACKAGES)
        if declared.isdisjoint(map(canonicalize_name, providers.get(module, [module])))
    )
