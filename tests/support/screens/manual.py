"""`python -m tests.support.screens.manual DIR`: save the pictures for docs/page.md in DIR, as `page-SCENE.png`."""

import tempfile
from pathlib import Path

import click

from tests.support.console.browser import browsers, until
from tests.support.screens.__main__ import dev_cluster
from tests.support.screens.content import fill
from tests.support.screens.scenes import SCENES
from tests.support.screens.taking import SignedInBrowser, settle, shrink

SHOWN = {"drive-album": "Whoever has the link", "drive-share": "Old versions", "storage": "1 upload"}
"""Scene -> the words that appear last on it."""
SIZE = (1280, 720)


@click.command()
@click.argument("target", type=click.Path(path_type=Path, file_okay=False, exists=True))
@click.option("--port", type=click.IntRange(1, 65000), default=7600, show_default=True, help="First port.")
def main(target: Path, port: int) -> None:
    """Save the screens that docs/page.md shows in TARGET."""
    scenes = {scene.name: scene for scene in SCENES}
    with (
        tempfile.TemporaryDirectory(prefix="atoll-picture-") as directory,
        dev_cluster(Path(directory), port) as world,
        browsers() as browser,
    ):
        stage = SignedInBrowser(browser, world.api_url(), fill(world), *SIZE)
        for name, last in SHOWN.items():
            file = target / f"page-{name}.png"
            with stage.opened(scenes[name]) as page:
                until(page, last)
                settle(page)
                page.screenshot(path=file, animations="disabled")
            shrink(file)
        stage.close()


if __name__ == "__main__":
    main()
