"""The internet between the routers of `internet.py`: a process that delays, drops and forwards IP packets.

Its arguments are the descriptors of the routers' TUN devices. The second byte of an address, less one, is the number of its
home. Each line on stdin is a JSON object that replaces some of the settings; the process ends with stdin.
"""

import json
import os
import random
import select
import sys
import time
from collections import deque
from contextlib import suppress

SOURCE, DESTINATION = 13, 17


def relay(devices: list[int]) -> None:
    settings = {"delay_s": 0.0, "loss": 0.0, "offline": []}
    queue: deque[tuple[float, int, bytes]] = deque()
    while True:
        ready, _, _ = select.select(
            [0, *devices], [], [], max(0, queue[0][0] - time.monotonic()) if queue else None
        )
        if 0 in ready:
            if not (lines := os.read(0, 1 << 16).splitlines()):
                return
            for line in lines:
                settings |= json.loads(line)
            ready.remove(0)
        delay_s, loss, offline = settings["delay_s"], settings["loss"], settings["offline"]
        for device in ready:
            with suppress(BlockingIOError):
                for _ in range(64):
                    packet = os.read(device, 2048)
                    source, home = packet[SOURCE] - 1, packet[DESTINATION] - 1
                    is_lost = source in offline or home in offline or (loss and random.random() < loss)
                    if packet[0] >> 4 == 4 and 0 <= home < len(devices) and not is_lost:
                        queue.append((time.monotonic() + delay_s, devices[home], packet))
        now_s = time.monotonic()
        while queue and queue[0][0] <= now_s:
            with suppress(OSError):
                os.write(*queue.popleft()[1:])


if __name__ == "__main__":
    relay([int(word) for word in sys.argv[1:]])
