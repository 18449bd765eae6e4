"""`python -m tests.support.fuzz TARGET CORPUS [libFuzzer's options]` fuzzes one target."""

import random
import re
import sys
from pathlib import Path

import atheris

from tests import ROOT

_SETTINGS = r"bucketsettings\.(cors|website|table)|objects\.(lifecycle\.rules|notifications|tags)"
COVERED = {
    "reader": r"base\.documents",
    "settings": rf"api\.arguments|{_SETTINGS}",
    "s3_xml": rf"s3\.(xml|acls|bulk|cors|lifecycle|locks|multipart|notifications|policies|tagging|website)|{_SETTINGS}",
    "policies": r"access\.(policy|identity|vocabulary)|s3\.forms",
    "chunks": r"s3\.payload",
    "signatures": r"s3\.signature",
    "ranges": r"http\.ranges",
    "records": r"(storage|backup\.target)\.records|objects\.heads",
    "backup_names": r"backup\.target\.names",
}
"""Target -> the ends of the names of the modules whose coverage guides it. To instrument all of them takes 20 seconds."""


def main(name: str, corpus: str, *options: str) -> None:
    files = [path for top in ("atoll", "peer") for path in ROOT.glob(f"{top}/**/*.py")]
    modules = (".".join(path.relative_to(ROOT).with_suffix("").parts) for path in files)
    others = [module for module in modules if not re.search(rf"\.({COVERED[name]})$", module)]
    with atheris.instrument_imports(include=["atoll", "peer"], exclude=others):
        from tests.support.fuzz.target import mutated, targets

        target = targets()[name]
    Path(corpus).mkdir(exist_ok=True)
    for number, seed in enumerate(target.seeds):
        Path(corpus, f"seed-{number}").write_bytes(seed)

    def mutate(data: bytes, max_bytes: int, seed: int) -> bytes:
        if seed % 2:
            return atheris.Mutate(data, max_bytes)
        return mutated(data, target.seeds, random.Random(seed))[:max_bytes]

    usual = ("-max_len=2048", "-timeout=60", "-print_final_stats=1", f"-artifact_prefix={corpus}/{name}-")
    atheris.Setup([name, corpus, *usual, *options], target.check, custom_mutator=mutate)
    atheris.Fuzz()


if __name__ == "__main__":
    main(*sys.argv[1:])
