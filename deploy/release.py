"""`python -m deploy.release FOLDER` builds the files of a release in a new folder. `make dist` also tries them.

Everything is built from a copy of the files that git tracks, so nothing that lies around in the checkout is shipped.
"""

import hashlib
import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import Distribution, distribution
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import quote

from packaging.licenses import InvalidLicenseExpression, canonicalize_license_expression
from packaging.requirements import Requirement

from atoll import __version__

ROOT = Path(__file__).resolve().parents[1]
PROGRAMS = ROOT / ".venv-dist" / "bin"
CHART = "deploy/helm/atoll"


def run(*command: str | Path, cwd: Path) -> str:
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=600)
    if done.returncode:
        sys.exit(f"`{' '.join(map(str, command))}` failed in {cwd}:\n{done.stderr}")
    return done.stdout


def check_version(checkout: Path) -> None:
    """Exit if the chart or a tag of this commit has another version, or if a tagged commit was changed."""
    chart = (checkout / CHART / "Chart.yaml").read_text().splitlines()
    for line in (f"version: {__version__}", f'appVersion: "{__version__}"'):
        if line not in chart:
            sys.exit(f"{CHART}/Chart.yaml has another version than atoll/__init__.py: write `{line}`")
    for tag in run("git", "tag", "--points-at", "HEAD", "--list", "v*", cwd=checkout).split():
        if tag != f"v{__version__}":
            sys.exit(f"the commit is tagged {tag}, but atoll/__init__.py says {__version__}: correct one")
        if run("git", "status", "--porcelain", "--untracked-files=no", cwd=checkout):
            sys.exit(f"files differ from the tag {tag}: commit or undo what `git status` shows")


def copy_tracked(checkout: Path, source: Path) -> None:
    for name in run("git", "ls-files", "-z", cwd=checkout).split("\0"):
        if (checkout / name).is_file():
            (source / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(checkout / name, source / name)


def licences(package: Distribution) -> list[object]:
    """The package's SPDX expression, else its classifiers, else the titles of its licence files."""
    fields = package.metadata.get_all
    for declared in fields("License-Expression", []) + fields("License", []):
        try:
            return [{"expression": canonicalize_license_expression(declared)}]
        except InvalidLicenseExpression:
            pass  # `License` is free text
    names = [line.split(" :: ")[-1] for line in fields("Classifier", []) if line.startswith("License ::")]
    texts = (package.read_text(f"licenses/{file}") for file in fields("License-File", []))
    names = names or [text.strip().partition("\n")[0] for text in texts if text]
    if not names:
        sys.exit(f"{package.name} declares no licence: find out whether Atoll may depend on it")
    return [{"license": {"name": name}} for name in names]


def component(registry: str, name: str, version: str, **more: object) -> dict[str, object]:
    url = f"pkg:{registry}/{quote(name)}@{quote(version)}"
    return {"type": "library", "name": name, "version": version, "purl": url, **more}


def components(source: Path) -> Iterator[dict[str, object]]:
    """The locked packages for this platform, and the page's libraries."""
    for lock, scope in (("requirements.txt", "required"), ("requirements-media.txt", "optional")):
        for locked in map(Requirement, re.findall(r"(?m)^\w[^\\\n]+", (source / lock).read_text())):
            if locked.marker and not locked.marker.evaluate():
                continue
            package = distribution(locked.name)
            if package.version not in locked.specifier:
                sys.exit(f"{lock} has {locked}, but {package.version} is installed: run `make clean dist`")
            yield component("pypi", locked.name, package.version, scope=scope, licenses=licences(package))
    vendor = json.loads((source / "peer/gateway/console/web/vendor/package-lock.json").read_text())[
        "packages"
    ]
    for name in sorted(vendor[""]["devDependencies"].keys() - {"esbuild"}):
        library = vendor[f"node_modules/{name}"]
        yield component("npm", name, library["version"], licenses=[{"expression": library["license"]}])


def build(folder: Path) -> None:
    check_version(ROOT)
    folder.mkdir(parents=True)
    with TemporaryDirectory() as scratch:
        source = Path(scratch)
        copy_tracked(ROOT, source)
        # uv builds the wheel from the source archive. Without isolation it uses the locked hatchling.
        uv = (sys.executable, "-m", "uv", "build", "--no-build-isolation", "--python", sys.executable)
        run(*uv, "--out-dir", folder, cwd=source)
        (folder / ".gitignore").unlink(missing_ok=True)
        run(PROGRAMS / "helm", "package", CHART, "--destination", folder, cwd=source)
        dependencies = {
            "bomFormat": "CycloneDX",
            "specVersion": "1.5",
            "version": 1,
            "metadata": {"component": {"type": "application", "name": "atoll", "version": __version__}},
            "components": list(components(source)),
        }
    (folder / f"atoll-{__version__}.cdx.json").write_text(json.dumps(dependencies, indent=1) + "\n")
    sums = {file.name: hashlib.sha256(file.read_bytes()).hexdigest() for file in sorted(folder.iterdir())}
    (folder / "SHA256SUMS").write_text("".join(f"{digest}  {name}\n" for name, digest in sums.items()))


if __name__ == "__main__":
    build(Path(sys.argv[1]).resolve())
