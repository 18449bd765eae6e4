"""The control room of a cluster with an erasure code, in a real browser."""

import json
import random
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, enter


@pytest.mark.slow
def test_an_operator_sets_a_code_and_follows_the_coding(tmp_path: Path) -> None:
    """Goal: only codes that fit are offered; `auto` shows its choice with the plan.
    Then the page shows space and progress, an object's fragments, and what a dead peer means."""
    with ClusterWorld(tmp_path, 3, environment={"ATOLL_CAPACITY": "1GiB"}) as world, world.client() as client:
        operator = {"name": "olga", "password": PASSWORD, "role": "operator"}
        assert world.call("POST", "/v1/users", json.dumps(operator).encode()).status == 201
        client.create_bucket("films")
        client.put("films", "a", random.Random(1).randbytes(3 << 20))
        client.command_workers("pause", "coder")
        with browsers() as browser, page_of(browser, f"{world.api_url()}/admin") as page:
            enter(page, "olga")
            assert not page.locator(".coding").is_visible()
            page.keyboard.press("3")
            page.get_by_role("button", name="Erasure code").click()
            field, confirm = (
                page.get_by_role("combobox", name="Code"),
                page.get_by_role("button", name="Apply"),
            )
            assert field.evaluate("one => [...one.options].map(one => one.value)") == ["auto", "off", "2+1"]
            field.select_option("off")
            assert confirm.is_disabled()
            field.select_option("auto")
            plan = until(page, "Usable space", "dialog")
            assert "3 copies\t2+1" in plan and "1.0 GiB\t2.0 GiB" in plan and "1 disk\t1 disk" in plan
            assert "The loss of 2 disks can then destroy" in plan and "set-replicas" not in plan
            assert not (found := violations(page)), found
            confirm.click()
            until(page, "stored as 2+1", ".toasts")

            facts = until(page, "3.0 MiB to code", ".coding")
            assert "0 % done" in facts and "Data\n3.0 MiB" in facts
            page.get_by_role("searchbox", name="Drive and path").fill("films/a")
            page.keyboard.press("Enter")
            assert "fragments" not in until(page, "Chunk 1", ".close-up")
            page.get_by_role("searchbox", name="Drive and path").blur()
            client.command_workers("resume", "coder")
            page.keyboard.press("1")
            until(page, "All coded", ".coding")
            until(page, "Room for about 2.0 GiB more", ".said")
            until(page, "1 disk", ".coding")
            assert not (found := violations(page)), found

            world.kill(2)
            until(page, "No further disk", ".coding")
            page.keyboard.press("3")
            until(page, "256 degraded, with 2 of 3 fragments", ".legend")
            page.get_by_role("button", name="peer-1").click()
            until(page, "every fragment on peer-1", ".wheel")
            assert page.locator(".band.held").count() == page.locator(".cells.degraded").count() == 1
            expect(page.locator(".wheel")).to_have_css("display", "grid")
            page.get_by_role("searchbox", name="Drive and path").fill("films/a")
            page.keyboard.press("Enter")
            assert "fragments" in until(page, "Chunk 1", ".close-up")
            assert page.locator(".close-up li").nth(1).locator("div").count() == 1, "it has no copies"
            assert not (found := violations(page)), found
            page.evaluate("location.hash = '#/~control/objects/films/a'")
            chunk = until(page, "2 of 3 fragments", ".page").partition("Chunk 1")[2]
            assert (
                all(name in chunk for name in ("data 1", "data 2", "parity 1")) and chunk.count("has it") == 2
            )


@pytest.mark.slow
def test_the_page_says_one_disk_and_offers_five_replicas_until_they_are_set(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 5) as world:
        operator = {"name": "olga", "password": PASSWORD, "role": "operator"}
        assert world.call("POST", "/v1/users", json.dumps(operator).encode()).status == 201
        with browsers() as browser, page_of(browser, f"{world.api_url()}/admin") as page:
            enter(page, "olga")
            page.keyboard.press("3")
            page.get_by_role("button", name="Erasure code").click()
            page.get_by_role("combobox", name="Code").select_option("3+2")
            plan = until(page, "a put needs all 5 fragments", "dialog")
            assert "1 disk\t1 disk" in plan and "atoll ring set-replicas 5" in plan and "`" not in plan
            page.get_by_role("button", name="Apply").click()
            until(page, "stored as 3+2", ".toasts")

            page.keyboard.press("1")
            assert "take 5 copies" in until(page, "atoll ring set-replicas 5", ".offer")
            until(page, "1 disk", ".coding")
            assert not (found := violations(page)), found

            page.keyboard.press("3")
            page.get_by_role("button", name="Number of copies").click()
            page.get_by_role("spinbutton", name="Copies").fill("5")
            assert "1 disk\t2 disks" in until(page, "take 5 copies", "dialog")
            page.get_by_role("button", name="Apply").click()
            until(page, "gets 5 copies", ".toasts")
            page.keyboard.press("1")
            until(page, "2 disks", ".coding")
            assert not page.locator(".offer").is_visible()
