"""Goal: a table with more rows than lines shows the whole width of each row."""

import asyncio

from textual.app import App, ComposeResult

from tests.support.terminal.canned import screen
from tui.widgets.rows import Column, Rows

COLUMNS: tuple[Column[str], ...] = (
    Column("name", 6, 0, lambda row: (row, ""), grows=True),
    Column("end", 3, 0, lambda row: ("END", ""), right=True),
)


class Table(App[None]):
    def compose(self) -> ComposeResult:
        yield Rows(COLUMNS, key=lambda row: row)


def test_the_scrollbar_does_not_cover_the_last_column() -> None:
    """Goal: the scrollbar covers nothing of the last column."""

    async def run() -> None:
        app = Table()
        async with app.run_test(size=(40, 10)) as pilot:
            rows = app.query_one(Rows)
            rows.show([f"row-{number}" for number in range(300)])
            await pilot.pause()
            lines = screen(app).splitlines()  # type: ignore[arg-type]
            assert all("END" in line for line in lines[1:]), lines

    asyncio.run(run())


def test_the_selected_row_stays_in_sight_when_it_moves_or_the_table_shrinks() -> None:
    async def run() -> None:
        app = Table()
        async with app.run_test(size=(40, 10)) as pilot:
            rows = app.query_one(Rows)
            rows.show(["chosen"])
            rows.show([*(f"row-{number}" for number in range(30)), "chosen"])
            await pilot.pause()
            assert "chosen" in screen(app)  # type: ignore[arg-type]
            await pilot.resize_terminal(40, 4)
            await pilot.pause()
            assert "chosen" in screen(app)  # type: ignore[arg-type]

    asyncio.run(run())
