"""The age format (age-encryption.org), mostly by pyrage. A cluster has only the public key, which age calls a recipient.

No message here quotes a key, since a private one may have been given by mistake.
"""

from __future__ import annotations

import asyncio
import hashlib
import io
import queue
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final, Protocol

from peer.backup.target.store import TargetError, read_at_least
from peer.base.uncoded import NO_MATCHING_KEY
from peer.errors import invalid_argument

SLICE_BYTES: Final = 256 << 10
"""What pyrage gets at a time. It holds the GIL while it works, so the event loop waits for that long."""
_PUBLIC: Final = "give the public key, which begins with age1, ssh-ed25519 or ssh-rsa"
_PRIVATE: Final = "give the file that `age-keygen -o FILE` has written, or a private SSH key"
_POST_QUANTUM: Final = "a post-quantum key of `age-keygen -pq`, which Atoll cannot use"


class Cipher(Protocol):
    """Opening raises TargetError: `keys` for a file that is for another key, else `damaged`. A stream may have given
    blocks by then."""

    suffix: str
    fingerprint: str
    """Names the key that seals."""
    openable_keys: Mapping[str, str]
    """The public keys whose files it opens, by their fingerprints."""

    def seal(self, data: bytes) -> bytes:
        """For up to about a megabyte, as is `open`."""

    def seal_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]: ...

    def open(self, data: bytes) -> bytes: ...

    def open_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]: ...


class _Plain:
    suffix = ""
    fingerprint = "plain"
    openable_keys: Mapping[str, str] = {fingerprint: ""}

    def seal(self, data: bytes) -> bytes:
        return data

    def seal_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        return blocks

    def open(self, data: bytes) -> bytes:
        return data

    def open_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        return blocks


PLAIN: Final[Cipher] = _Plain()


def for_recipient(text: str) -> Cipher:
    """A cipher that only seals, for one public key of age or SSH. Raises Invalid."""
    if "AGE-SECRET-KEY-" in text.upper() or "PRIVATE KEY" in text:
        raise invalid_argument(
            f"that is a private key, which the cluster must never have; {_PUBLIC} (`age-keygen -y FILE` prints it)"
        )
    lines = [line for _, line in _lines(text)]
    if len(lines) != 1:
        raise invalid_argument(f"a backup is encrypted to one key, not to {len(lines)}; {_PUBLIC}")
    words = lines[0].split()
    if words[0].lower().startswith("age1pq1"):
        raise invalid_argument(f"that is {_POST_QUANTUM}; make a key with `age-keygen -o FILE`, without -pq")
    if words[0].lower().startswith("age1"):
        public = lines[0].lower()
        why = "it is incomplete, has a typing error, or is for a plugin; `age-keygen -y FILE` prints it again"
    elif words[0] in ("ssh-ed25519", "ssh-rsa"):
        public = " ".join(words[:2])
        why = "it is incomplete, or an RSA key of less than 2048 or more than 4096 bits; give the whole line in quotes"
    else:
        raise invalid_argument(
            f"that is not a key to which age encrypts; {_PUBLIC}, and not the name of its file"
        )
    try:
        cipher = _Age([public], []) if public.startswith("ssh-") else _X25519(public)
        cipher.seal(b"")
    except BaseException as error:
        if not _is_refusal(error):
            raise
        raise invalid_argument(f"the public key cannot be used: {why}") from None
    return cipher


def for_identities(text: str) -> Cipher:
    """A cipher that opens with any key of an identity file, and seals to the first. Raises Invalid."""
    import pyrage

    if "age-encryption.org/v1" in text or "BEGIN AGE ENCRYPTED FILE" in text:
        raise invalid_argument(
            "the identity file is protected by a passphrase; give `<(age -d FILE)` in its place"
        )
    if (begin := text.find("-----BEGIN ")) >= 0:
        return _for_ssh("".join(f"{line.strip()}\n" for line in text[begin:].strip().splitlines()).encode())
    identities = []
    for number, line in _lines(text):
        try:
            identities.append(pyrage.x25519.Identity.from_str(line))
        except pyrage.IdentityError:
            if line.startswith(("age1", "ssh-")):
                what = "a public key, which opens nothing"
            elif line.startswith("AGE-SECRET-KEY-PQ-"):
                what = _POST_QUANTUM
            elif line.startswith("AGE-PLUGIN-"):
                what = "for a plugin of age, which Atoll does not run"
            else:
                what = "not a whole private key of age"
            raise invalid_argument(f"line {number} of the identity file is {what}; {_PRIVATE}") from None
    if not identities:
        raise invalid_argument(f"the identity file holds no key; {_PRIVATE}")
    return _Age([str(identity.to_public()) for identity in identities], identities)


def _for_ssh(pem: bytes) -> Cipher:
    import pyrage
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives import serialization as forms

    try:
        key = (forms.load_ssh_private_key if b"OPENSSH" in pem else forms.load_pem_private_key)(pem, None)
        public = key.public_key().public_bytes(forms.Encoding.OpenSSH, forms.PublicFormat.OpenSSH)
        return _Age([public.decode()], [pyrage.ssh.Identity.from_buffer(pem)])
    except TypeError:
        raise invalid_argument(
            "the SSH key is protected by a passphrase; remove that from a copy, with `ssh-keygen -p -N '' -f COPY`"
        ) from None
    except (ValueError, UnsupportedAlgorithm, pyrage.IdentityError, pyrage.RecipientError):
        raise invalid_argument(
            "the identity file is not a whole SSH key of the kind Ed25519 or RSA"
        ) from None


def _lines(text: str) -> list[tuple[int, str]]:
    stripped = (line.strip() for line in text.removeprefix("\ufeff").splitlines())
    return [(number, line) for number, line in enumerate(stripped, 1) if line and line[0] != "#"]


def _is_refusal(error: BaseException) -> bool:
    """Whether pyrage refuses its input. Some input makes it panic, which is no Exception."""
    return type(error).__name__ == "PanicException" or (
        isinstance(error, Exception) and not isinstance(error, MemoryError)
    )


@contextmanager
def _opening() -> Iterator[None]:
    try:
        yield
    except BaseException as error:
        if not _is_refusal(error):
            raise
        if NO_MATCHING_KEY.search(str(error)):
            raise TargetError(
                "the private key does not open this file; give the one to whose public key the backup was encrypted",
                "keys",
            ) from None
        raise TargetError(
            "the encrypted file was cut short or changed after it was written", "damaged"
        ) from None


class _Age:
    suffix = ".age"

    def __init__(self, publics: list[str], identities: list[Any]) -> None:
        import pyrage

        kind = pyrage.ssh if publics[0].startswith("ssh-") else pyrage.x25519
        self._age = pyrage
        self._recipients = [kind.Recipient.from_str(publics[0])]
        self._identities = identities
        names = [hashlib.sha256(public.encode()).hexdigest()[:32] for public in publics]
        self.fingerprint = names[0]
        self.openable_keys: Mapping[str, str] = dict(zip(names, publics, strict=True)) if identities else {}

    def seal(self, data: bytes) -> bytes:
        sealed: bytes = self._age.encrypt(bytes(data), self._recipients)
        return sealed

    def seal_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        return _through(lambda file: self._age.encrypt_io(file, file, self._recipients), self.seal, blocks)

    def open(self, data: bytes) -> bytes:
        with _opening():
            opened: bytes = self._age.decrypt(bytes(data), self._identities)
        return opened

    def open_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        def work(file: _Turns) -> None:
            with _opening():
                self._age.decrypt_io(file, file, self._identities)

        return _through(work, self.open, blocks)


class _X25519(_Age):
    """Seals by `age_writer`."""

    def __init__(self, public: str) -> None:
        from peer.backup.target.age_writer import AgeWriter, key_of

        super().__init__([public], [])
        self._new_file = partial(AgeWriter, key_of(str(self._recipients[0])))

    def seal(self, data: bytes) -> bytes:
        file = self._new_file()
        return file.write(data) + file.finish()

    async def seal_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        try:
            file = self._new_file()
            async for block in blocks:
                for at in range(0, len(block), SLICE_BYTES):
                    if at:
                        await asyncio.sleep(0)
                    if sealed := file.write(memoryview(block)[at : at + SLICE_BYTES]):
                        yield sealed
            yield file.finish()
        finally:
            if close := getattr(blocks, "aclose", None):
                await close()


async def _through(
    work: Callable[[_Turns], None], at_once: Callable[[bytes], bytes], blocks: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    """What `work` writes while it reads `blocks`. A single slice goes through `at_once`, which needs no thread."""
    turns = None
    try:
        first, ended = await read_at_least(blocks, SLICE_BYTES)
        if ended:
            if written := at_once(first):
                yield written
            return
        turns = _Turns(work)
        block: bytes | None = first
        while block is not None:
            for at in range(0, len(block), SLICE_BYTES):
                if written := await turns.give(block[at : at + SLICE_BYTES]):
                    yield written
            block = await anext(blocks, None)
        if written := await turns.give(b""):
            yield written
    finally:
        if turns is not None:
            turns.end()
        if close := getattr(blocks, "aclose", None):
            await close()


class _Turns:
    """The file that pyrage reads and writes, in a thread of its own: pyrage has no call that takes a stream piece by
    piece. The thread runs only between `give` and its next wait for input."""

    def __init__(self, work: Callable[[_Turns], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._given: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._answers: asyncio.Queue[bytes | Exception] = asyncio.Queue()
        self._input: io.BytesIO | None = None
        self._at_end = False
        self._written: list[bytes] = []
        self._thread = threading.Thread(target=self._run, args=(work,), name="age", daemon=True)
        self._thread.start()

    async def give(self, data: bytes) -> bytes:
        """Return what is written until more input is needed. Empty `data` ends the input."""
        self._given.put(data)
        answer = await self._answers.get()
        if isinstance(answer, Exception):
            raise answer
        return answer

    def end(self) -> None:
        self._given.put(b"")
        self._thread.join(1)  # at most one slice; a thread that is inside pyrage at exit aborts the process

    def read(self, size: int) -> bytes:
        while not self._at_end:
            if self._input is not None:
                if data := self._input.read(size):
                    return data
                self._answer()
            data = self._given.get()
            self._input, self._at_end = io.BytesIO(data), not data
        return b""

    def write(self, data: bytes) -> int:
        self._written.append(data)
        return len(data)

    def flush(self) -> None:
        pass

    def _run(self, work: Callable[[_Turns], None]) -> None:
        failure: Exception | None = RuntimeError("pyrage has panicked")
        try:
            work(self)
            failure = (
                None if self._at_end else TargetError("the encrypted file goes on after its end", "damaged")
            )
        except Exception as error:  # noqa: BLE001 - `give` raises it
            failure = error
        finally:
            self._answer(failure)

    def _answer(self, error: Exception | None = None) -> None:
        written, self._written = b"".join(self._written), []
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._answers.put_nowait, error or written)
