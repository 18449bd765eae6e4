"""`alert_world` on a Python that a test can take away: once the program PYTHON_LINK is gone, no module can be imported."""

import os
import runpy
import sys


class Gone:
    @staticmethod
    def find_spec(name: str, *_: object) -> None:
        if not os.path.exists(sys.executable):
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)


if __name__ == "__main__":
    sys.executable = os.environ["PYTHON_LINK"]
    sys.meta_path.insert(0, Gone)
    runpy.run_module("tests.support.cluster.alert_world", run_name="__main__", alter_sys=True)
