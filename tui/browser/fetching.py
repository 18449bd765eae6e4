"""The object browser's downloads, one at a time. An existing file is overwritten only after a confirmation."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from rich.text import Text

from atoll.errors import AtollError
from tui.browser.saving import Transfer, file_name, target_of, target_problem
from tui.clean import clean, clean_name
from tui.page import Page
from tui.widgets.dialog import Ask, Confirm

if TYPE_CHECKING:
    from textual.worker import Worker

    from atoll.client import AsyncClient, ObjectInfo


class Downloader:
    """The current download, if there is one. `changed` is called when a download begins or ends."""

    def __init__(self, page: Page, changed: Callable[[], None]) -> None:
        self._page = page
        self._changed = changed
        self._transfer: Transfer | None = None
        self._worker: Worker[None] | None = None

    @property
    def under_way(self) -> bool:
        """Whether a download is running; False while the user is still asked for the file."""
        return self._transfer is not None

    def words(self, now_s: float) -> str:
        return "" if self._transfer is None else f"x cancels {self._transfer.words(now_s)}"

    def begin(self, client: AsyncClient, info: ObjectInfo) -> None:
        if self.under_way:
            self._page.top.say("a download is already running; x cancels it", "warning")
            return
        self._worker = self._page.run_worker(
            self._fetch(client, info), group="download", exclusive=True, exit_on_error=False
        )

    def cancel(self) -> None:
        if self.under_way and self._worker is not None:
            self._worker.cancel()

    async def _fetch(self, client: AsyncClient, info: ObjectInfo) -> None:
        """A download that fails or is cancelled leaves the target unchanged, unless that is a device or a pipe."""
        chosen = await self._ask_target(info)
        if chosen is None:
            return
        target, overwrite = chosen
        page = self._page
        name = f"{info.bucket}/{clean_name(info.key, unicode=page.unicode)}"
        transfer = self._transfer = Transfer(name, page.top.clock(), info.size)
        self._changed()
        try:
            async with await client.get(
                info.bucket, info.key, progress=transfer.count, size_hint=info.size
            ) as download:
                transfer.size = download.length
                await download.save(target, overwrite=overwrite)
        except asyncio.CancelledError:
            page.top.say(f"download of {name} cancelled; nothing was written", "warning")
            raise
        except FileExistsError:
            page.top.say(f"{target} was created in the meantime; nothing was overwritten", "error")
        except (AtollError, OSError) as error:
            page.top.say(str(error), "error")
        else:
            page.top.say(f"downloaded {name} to {target}", "good")
        finally:
            self._transfer = None
            if page.is_attached:
                self._changed()

    async def _ask_target(self, info: ObjectInfo) -> tuple[Path, bool] | None:
        """Ask the user for the file. Return it and whether to overwrite it, or None if the user cancels."""
        page = self._page
        ask = Ask(
            "Download",
            [
                _bold(f"{info.bucket}/{clean_name(info.key, unicode=page.unicode)}"),
                "To which file or directory?",
            ],
            str(Path.cwd() / file_name(info.key)),
            check=lambda typed: target_problem(typed, info.key),
            yes="Download",
        )
        typed = await page.app.push_screen_wait(ask)
        if typed is None:
            return None
        target = target_of(typed, info.key)
        if not os.path.lexists(target):
            return target, False
        lines: list[str | Text] = [
            _bold(clean(str(target), unicode=page.unicode)),
            "It exists already. Its contents would be lost.",
        ]
        confirmed = await page.app.push_screen_wait(
            Confirm("Overwrite this file?", lines, yes="Overwrite it")
        )
        return (target, True) if confirmed else None


def _bold(words: str) -> Text:
    """A word that is longer than the line is wrapped, not cut."""
    return Text(words, style="bold", overflow="fold")
