"""Faults that a peer simulates for `atoll dev`: no network, and no free space. Each test runs in its own process."""

import multiprocessing
import os
import socket
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from peer.runtime import faults

WAIT_S = 0.3


def in_a_process(work: Callable[[], None]) -> None:
    """Run `work` in a new process, as the faults affect the whole process."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as one:
        one.submit(work).result(60)


def cut_off() -> None:
    """Check `cut_network` in a process of its own: connections break, datagrams are lost, and what is no network goes
    on."""
    server = socket.create_server(("127.0.0.1", 0))
    news = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    news.bind(("127.0.0.1", 0))
    news.settimeout(WAIT_S)
    caller = socket.create_connection(server.getsockname())
    ours, _ = server.accept()
    here, there = socket.socketpair()
    news.sendto(b"before", news.getsockname())
    assert news.recv(10) == b"before"
    faults.cut_network()
    assert ours.recv(1) == b"" and caller.recv(1) == b"", "connections break"
    with pytest.raises(OSError, match="unreachable"):
        news.sendto(b"lost", news.getsockname())
    stranger = socket.socket.__base__(socket.AF_INET, socket.SOCK_DGRAM)  # unchanged by `faults`
    stranger.sendto(b"lost", news.getsockname())
    with pytest.raises(TimeoutError):
        news.recv(10)
    with pytest.raises(OSError, match="unreachable"):
        socket.create_connection(server.getsockname())
    here.send(b"x")
    assert there.recv(1) == b"x", "what is no network goes on"
    faults.restore_network()
    news.sendto(b"after", news.getsockname())
    assert news.recv(10) == b"after"
    assert socket.create_connection(server.getsockname(), WAIT_S)


def test_a_cut_network_breaks_connections_and_drops_datagrams_until_it_is_restored() -> None:
    """Goal: without its network a process loses its connections, and can neither send nor receive. Afterwards it can
    again."""
    in_a_process(cut_off)


def full() -> None:
    """Check `report_full` in a process of its own: the disk seems full, and afterwards not."""
    before = os.statvfs("/")
    faults.report_full(True)
    told = os.statvfs(Path("/"))
    assert (told.f_bavail, told.f_bfree) == (0, 0)
    assert (told.f_blocks, told.f_frsize, told.f_flag) == (before.f_blocks, before.f_frsize, before.f_flag)
    faults.report_full(False)
    assert os.statvfs("/").f_bfree


def test_a_simulated_full_disk_reports_no_free_space_and_its_real_size() -> None:
    """Goal: file systems report no free space, and their other figures are unchanged."""
    in_a_process(full)
