"""Gives codes to a command or URL of the operators, which sends them to users, for example by SMS.

Both get the JSON `{"user": ..., "phone": ..., "code": ...}`: the URL in a POST, the command on its standard input.
Arguments would be visible to every user of the machine.
"""

import asyncio
import json
import os
import shlex
from contextlib import suppress
from typing import Final

import aiohttp

from atoll.errors import Invalid, Unavailable
from peer.identity.accounts.records import User

DEADLINE_S: Final = 20.0


def environment() -> dict[str, str]:
    """The environment of the operators' commands. It lacks the variables `ATOLL_*`, which may hold secrets."""
    return {name: value for name, value in os.environ.items() if not name.startswith("ATOLL_")}


class CodeHook:
    """Sends codes to the command or URL that `--code-hook` names."""

    def __init__(self, target: str) -> None:
        """`target`: an http or https URL, or else a command line, which runs without a shell."""
        self._url = target if target.startswith(("https://", "http://")) else ""
        try:
            self._command = [] if self._url else shlex.split(target)
        except ValueError as error:
            raise Invalid(f"--code-hook: {error}") from None

    async def send(self, user: User, code: str) -> None:
        """Give a code to the hook. Raises Unavailable if the hook fails or takes longer than DEADLINE_S."""
        content = json.dumps({"user": user.name, "phone": user.phone, "code": code}).encode()
        try:
            async with asyncio.timeout(DEADLINE_S):
                problem = await (self._post(content) if self._url else self._run(content))
        except aiohttp.ClientConnectorError as error:
            problem = str(error)
        except (aiohttp.ClientError, ValueError) as error:
            problem = type(error).__name__  # its text may have the URL, which may be a secret
        except OSError as error:  # TimeoutError is one
            problem = f"{type(error).__name__}: {error}"
        if problem:
            raise Unavailable(f"the hook for one-time codes failed: {problem}")

    async def _post(self, content: bytes) -> str:
        """Return a description of the failure, or "" on success."""
        headers = {"Content-Type": "application/json"}
        async with (
            aiohttp.ClientSession() as session,
            session.post(self._url, data=content, headers=headers, allow_redirects=False) as response,
        ):
            return "" if 200 <= response.status < 300 else f"it answered {response.status}"

    async def _run(self, content: bytes) -> str:
        """Return a description of the failure, or "" on success. Kills the command if cancelled."""
        if not self._command:
            return "its command is empty"
        process = await asyncio.create_subprocess_exec(
            *self._command, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE, env=environment(),
        )  # fmt: skip
        try:
            _, stderr = await process.communicate(content)
        finally:
            with suppress(ProcessLookupError):
                process.kill()
        return (
            ""
            if process.returncode == 0
            else f"exit code {process.returncode}: {stderr[-300:].decode('utf-8', 'replace')}"
        )
