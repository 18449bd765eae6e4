"""Goal: every call looks its name up anew, and a name server that does not answer delays no other look-up."""

import asyncio
import socket
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from peer.network.rpc import resolver
from peer.network.rpc.resolver import resolve, resolve_blocking

ENDS_S = 60.0


class Names:
    """A fake name server. It answers for names that begin with `silent` only when `goes_on` is set."""

    def __init__(self) -> None:
        self.hosts = {"here.test": "127.0.0.1"}
        self.asked: list[str] = []
        self.goes_on = threading.Event()

    def lookup(self, host: str, port: int, *options: int) -> Any:
        self.asked.append(host)
        if host.startswith("silent"):
            self.goes_on.wait(ENDS_S)
            host = "here.test"
        if host not in self.hosts:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return socket.getaddrinfo(self.hosts[host], port, *options)


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[Names]:
    names = Names()
    monkeypatch.setattr(resolver, "lookup", names.lookup)
    yield names
    names.goes_on.set()


async def host_of(name: str) -> str:
    found = await resolve(name, 7402, socket.SOCK_STREAM)
    assert found[0][4][1] == 7402
    return str(found[0][4][0])


def test_each_call_finds_the_present_address_of_a_name(names: Names) -> None:
    """Goal: the next call finds the new address of a name. An IP address needs no name server. An unknown or malformed name
    raises OSError."""

    async def story() -> None:
        assert await host_of("here.test") == "127.0.0.1"
        names.hosts["here.test"] = "127.0.0.9"
        assert await host_of("here.test") == "127.0.0.9"
        assert [await host_of(host) for host in ("127.0.0.3", "::1")] == ["127.0.0.3", "::1"]
        assert names.asked == ["here.test"] * 2
        for host in ("here.test", "127.0.0.9"):
            assert resolve_blocking(host, 7402, socket.SOCK_STREAM)[0][4] == ("127.0.0.9", 7402)
        for host in ("nobody.test", "a" * 70 + ".test", "\udcff"):
            with pytest.raises(OSError, match="not"):
                await host_of(host)

    asyncio.run(story())


def test_a_look_up_without_an_answer_ends_at_its_deadline(
    names: Names, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a call ends at its deadline if the name server does not answer, and delays no look-up of another name. Later
    calls for the same name share the running look-up and get its answer. More look-ups than LOOKUPS_MOST at a time are
    refused."""
    monkeypatch.setattr(resolver, "LOOKUPS_MOST", 2)

    async def story() -> None:
        monkeypatch.setattr(resolver, "LOOKUP_S", 0.01)
        for _ in range(2):
            with pytest.raises(OSError, match="no answer"):
                await host_of("silent.test")
        with pytest.raises(OSError, match="no answer"):
            resolve_blocking("silent.test", 7402, socket.SOCK_STREAM)
        monkeypatch.setattr(resolver, "LOOKUP_S", ENDS_S)
        assert await host_of("here.test") == "127.0.0.1"
        waiting = [asyncio.ensure_future(host_of(name)) for name in ("silent.test", "silent-too.test")]
        while len(names.asked) < 3:  # noqa: ASYNC110 - threads append to it
            await asyncio.sleep(0.001)
        with pytest.raises(OSError, match="too many"):
            await host_of("here.test")
        names.goes_on.set()
        assert await asyncio.gather(*waiting) == ["127.0.0.1"] * 2
        assert sorted(names.asked) == ["here.test", "silent-too.test", "silent.test"]

    asyncio.run(story())
