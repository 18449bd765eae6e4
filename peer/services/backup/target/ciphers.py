"""Encrypts and decrypts the files of a backup in the age format (age-encryption.org), mostly with the pyrage library.

To seal is to encrypt, and to open is to decrypt. A cluster has only the public key, which age calls a recipient. The
private key, which age calls an identity, is needed only to restore. No error message here quotes a key, because the user
may have given a private one by mistake.
"""

import asyncio
import hashlib
import io
import queue
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final, Protocol

from atoll.base.uncoded import NO_MATCHING_KEY
from atoll.errors import invalid_argument
from peer.services.backup.target.store import TargetError, read_at_least

SLICE_BYTES: Final = 256 << 10
"""The most that is processed in one step. pyrage holds the GIL while it works, which blocks the event loop."""
_PUBLIC_KEY_HINT: Final = "give the public key, which begins with age1, ssh-ed25519 or ssh-rsa"
_PRIVATE_KEY_HINT: Final = "give the file that `age-keygen -o FILE` has written, or a private SSH key"
_POST_QUANTUM: Final = "a post-quantum key of `age-keygen -pq`, which Atoll cannot use"


class Cipher(Protocol):
    """A failed decryption raises TargetError, with the cause `keys` if the file is for another key, else `damaged`.

    A stream may already have yielded blocks by then.
    """

    suffix: str
    fingerprint: str
    """Identifies the public key that it encrypts to."""
    openable_keys: Mapping[str, str]
    """The public keys whose files it can decrypt, by fingerprint."""

    def seal(self, data: bytes) -> bytes:
        """`seal` and `open` are for up to about a megabyte. Use the stream methods for more."""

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
    """Return a cipher that can only encrypt, to one public key of age or SSH."""
    if "AGE-SECRET-KEY-" in text.upper() or "PRIVATE KEY" in text:
        raise invalid_argument(
            f"that is a private key, which the cluster must never have; {_PUBLIC_KEY_HINT} (`age-keygen -y FILE` prints it)"
        )
    lines = [line for _, line in _key_lines(text)]
    if len(lines) != 1:
        raise invalid_argument(f"a backup is encrypted to one key, not to {len(lines)}; {_PUBLIC_KEY_HINT}")
    words = lines[0].split()
    if words[0].lower().startswith("age1pq1"):
        raise invalid_argument(f"that is {_POST_QUANTUM}; make a key with `age-keygen -o FILE`, without -pq")
    if words[0].lower().startswith("age1"):
        public = lines[0].lower()
        problem = (
            "it is incomplete, has a typing error, or is for a plugin; `age-keygen -y FILE` prints it again"
        )
    elif words[0] in ("ssh-ed25519", "ssh-rsa"):
        public = " ".join(words[:2])
        problem = "it is incomplete, or an RSA key of less than 2048 or more than 4096 bits; give the whole line in quotes"
    else:
        raise invalid_argument(
            f"that is not a key to which age encrypts; {_PUBLIC_KEY_HINT}, and not the name of its file"
        )
    try:
        cipher = _Age([public], []) if public.startswith("ssh-") else _X25519Recipient(public)
        cipher.seal(b"")
    except BaseException as error:
        if not _is_bad_input(error):
            raise
        raise invalid_argument(f"the public key cannot be used: {problem}") from None
    return cipher


def for_identities(text: str) -> Cipher:
    """Return a cipher that decrypts with any key in the text of an identity file, and encrypts to the first."""
    import pyrage

    if "age-encryption.org/v1" in text or "BEGIN AGE ENCRYPTED FILE" in text:
        raise invalid_argument(
            "the identity file is protected by a passphrase; give `<(age -d FILE)` in its place"
        )
    if (begin := text.find("-----BEGIN ")) >= 0:
        return _for_ssh("".join(f"{line.strip()}\n" for line in text[begin:].strip().splitlines()).encode())
    identities = []
    for number, line in _key_lines(text):
        try:
            identities.append(pyrage.x25519.Identity.from_str(line))
        except pyrage.IdentityError:
            if line.startswith(("age1", "ssh-")):
                problem = "a public key, which opens nothing"
            elif line.startswith("AGE-SECRET-KEY-PQ-"):
                problem = _POST_QUANTUM
            elif line.startswith("AGE-PLUGIN-"):
                problem = "for a plugin of age, which Atoll does not run"
            else:
                problem = "not a whole private key of age"
            raise invalid_argument(
                f"line {number} of the identity file is {problem}; {_PRIVATE_KEY_HINT}"
            ) from None
    if not identities:
        raise invalid_argument(f"the identity file holds no key; {_PRIVATE_KEY_HINT}")
    return _X25519Identities(identities)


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
    except ValueError, UnsupportedAlgorithm, pyrage.IdentityError, pyrage.RecipientError:
        raise invalid_argument(
            "the identity file is not a whole SSH key of the kind Ed25519 or RSA"
        ) from None


def _key_lines(text: str) -> list[tuple[int, str]]:
    """Return the lines that are neither blank nor comments, with their line numbers."""
    stripped = (line.strip() for line in text.removeprefix("\ufeff").splitlines())
    return [(number, line) for number, line in enumerate(stripped, 1) if line and line[0] != "#"]


def _is_bad_input(error: BaseException) -> bool:
    """Whether an error means that pyrage rejected its input. Some input causes a Rust panic, which is not an Exception."""
    return type(error).__name__ == "PanicException" or (
        isinstance(error, Exception) and not isinstance(error, MemoryError)
    )


@contextmanager
def _translate_decrypt_errors() -> Iterator[None]:
    try:
        yield
    except BaseException as error:
        if not _is_bad_input(error):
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

    def __init__(self, public_keys: list[str], identities: list[Any]) -> None:
        import pyrage

        key_type = pyrage.ssh if public_keys[0].startswith("ssh-") else pyrage.x25519
        self._pyrage = pyrage
        self._recipients = [key_type.Recipient.from_str(public_keys[0])]
        self._identities = identities
        fingerprints = [hashlib.sha256(public.encode()).hexdigest()[:32] for public in public_keys]
        self.fingerprint = fingerprints[0]
        self.openable_keys: Mapping[str, str] = (
            dict(zip(fingerprints, public_keys, strict=True)) if identities else {}
        )

    def seal(self, data: bytes) -> bytes:
        sealed: bytes = self._pyrage.encrypt(bytes(data), self._recipients)
        return sealed

    def seal_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        return _stream_through(
            lambda file: self._pyrage.encrypt_io(file, file, self._recipients), self.seal, blocks
        )

    def open(self, data: bytes) -> bytes:
        with _translate_decrypt_errors():
            opened: bytes = self._pyrage.decrypt(bytes(data), self._identities)
        return opened

    def open_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        def work(file: _ThreadPipe) -> None:
            with _translate_decrypt_errors():
                self._pyrage.decrypt_io(file, file, self._identities)

        return _stream_through(work, self.open, blocks)


class _X25519Recipient(_Age):
    """Encrypts with `fast_age`, which is faster than pyrage."""

    def __init__(self, public: str) -> None:
        from peer.services.backup.target.fast_age import AgeWriter, key_of

        super().__init__([public], [])
        self._new_file = partial(AgeWriter, key_of(str(self._recipients[0])))

    def seal(self, data: bytes) -> bytes:
        file = self._new_file()
        return file.write(data) + file.finish()

    async def seal_stream(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        try:
            file = self._new_file()
            async for block in blocks:
                for offset in range(0, len(block), SLICE_BYTES):
                    if offset:
                        await asyncio.sleep(0)
                    if sealed := file.write(memoryview(block)[offset : offset + SLICE_BYTES]):
                        yield sealed
            yield file.finish()
        finally:
            if close := getattr(blocks, "aclose", None):
                await close()


class _X25519Identities(_Age):
    """Decrypts small files with `fast_age`. Any other file goes to pyrage, which reports the errors."""

    def __init__(self, identities: list[Any]) -> None:
        from peer.services.backup.target.fast_age import AgeReader

        super().__init__([str(identity.to_public()) for identity in identities], identities)
        self._readers = [AgeReader(str(identity)) for identity in identities]

    def open(self, data: bytes) -> bytes:
        data = bytes(data)
        for reader in self._readers:
            if (opened := reader.open(data)) is not None:
                return opened
        return super().open(data)


async def _stream_through(
    work: Callable[[_ThreadPipe], None], process_small: Callable[[bytes], bytes], blocks: AsyncIterator[bytes]
) -> AsyncIterator[bytes]:
    """Stream `blocks` through the blocking function `work`. Short input goes through `process_small`, without a thread."""
    pipe = None
    try:
        first, ended = await read_at_least(blocks, SLICE_BYTES)
        if ended:
            if written := process_small(first):
                yield written
            return
        pipe = _ThreadPipe(work)
        block: bytes | None = first
        while block is not None:
            for offset in range(0, len(block), SLICE_BYTES):
                if written := await pipe.feed(block[offset : offset + SLICE_BYTES]):
                    yield written
            block = await anext(blocks, None)
        if written := await pipe.feed(b""):
            yield written
    finally:
        if pipe is not None:
            pipe.end()
        if close := getattr(blocks, "aclose", None):
            await close()


class _ThreadPipe:
    """Runs a blocking pyrage call in a thread, and acts as both its input and its output file.

    pyrage has no incremental interface. The thread and the event loop take turns: the thread runs only from a call of
    `feed` until it needs more input.
    """

    def __init__(self, work: Callable[[_ThreadPipe], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._inputs: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self._outputs: asyncio.Queue[bytes | Exception] = asyncio.Queue()
        self._input: io.BytesIO | None = None
        self._at_end = False
        self._written: list[bytes] = []
        self._thread = threading.Thread(target=self._run, args=(work,), name="age", daemon=True)
        self._thread.start()

    async def feed(self, data: bytes) -> bytes:
        """Pass input to pyrage, and return what it writes until it needs more. Empty `data` ends the input."""
        self._inputs.put(data)
        output = await self._outputs.get()
        if isinstance(output, Exception):
            raise output
        return output

    def end(self) -> None:
        self._inputs.put(b"")
        # This waits for at most one slice. A thread that is still inside pyrage at exit would abort the process.
        self._thread.join(1)

    def read(self, size: int) -> bytes:
        while not self._at_end:
            if self._input is not None:
                if data := self._input.read(size):
                    return data
                self._send_output()
            data = self._inputs.get()
            self._input, self._at_end = io.BytesIO(data), not data
        return b""

    def write(self, data: bytes) -> int:
        self._written.append(data)
        return len(data)

    def flush(self) -> None:
        pass

    def _run(self, work: Callable[[_ThreadPipe], None]) -> None:
        failure: Exception | None = RuntimeError("pyrage has panicked")
        try:
            work(self)
            failure = (
                None if self._at_end else TargetError("the encrypted file goes on after its end", "damaged")
            )
        except Exception as error:  # noqa: BLE001 - `feed` raises it
            failure = error
        finally:
            self._send_output(failure)

    def _send_output(self, error: Exception | None = None) -> None:
        written, self._written = b"".join(self._written), []
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._outputs.put_nowait, error or written)
