"""Methods that `Client` and `AsyncClient` have in common. Each is written once, as an operation that does no I/O.

An operation returns the Call that does it, or yields several steps (`Steps`). Its decorator turns it into a method of
both clients, with the same arguments and docstring: one that blocks, and a coroutine.

    @Operation
    def bucket(self, name: str) -> Call[BucketInfo]: ...

    info = client.bucket("photos")                  # of a Client
    info = await async_client.bucket("photos")      # of an AsyncClient
"""

from annotationlib import Format, call_annotate_function
from collections.abc import Callable, Coroutine, Sequence
from functools import partial, wraps
from inspect import isgeneratorfunction
from typing import Any, ClassVar, Concatenate, Self, overload

from atoll.client.profile import Profile, load_profile
from atoll.client.protocol.calls import Call, Steps
from atoll.client.protocol.core import Core


class Operation[**P, T]:
    """A decorator: makes a function that returns a call, or a generator of steps, a method of both clients."""

    def __init__(self, make: Callable[Concatenate[Any, P], Call[T] | Steps[T]]) -> None:
        """Keep `make`, and change its return annotation from Call[T] or Steps[T] to T, for help()."""
        self.make: Callable[Concatenate[Any, P], Any] = make
        if declared := make.__annotate__:
            make.__annotate__ = lambda _: _with_result_type(call_annotate_function(declared, Format.STRING))

    # These are the types of the methods. `BlockingClient` and `CoroutineClient` replace the operations by them.

    @overload
    def __get__(self, client: None, owner: type[BlockingClient]) -> Callable[Concatenate[Any, P], T]: ...
    @overload
    def __get__(
        self, client: None, owner: type[CoroutineClient]
    ) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]: ...
    @overload
    def __get__(self, client: None, owner: type) -> Operation[P, T]: ...
    @overload
    def __get__(self, client: BlockingClient, owner: type) -> Callable[P, T]: ...
    @overload
    def __get__(self, client: CoroutineClient, owner: type) -> Callable[P, Coroutine[Any, Any, T]]: ...
    def __get__(self, client: object, owner: type) -> Any:
        """Return the operation itself. The overloads only give the types of the methods that replace it in the clients."""
        return self


def _with_result_type(annotations: dict[str, str]) -> dict[str, str]:
    returned = annotations["return"]
    return annotations | {"return": returned[returned.index("[") + 1 : -1]}


def _add_methods(client: type, method: Callable[[Callable[..., Any], str], Callable[..., Any]]) -> None:
    """Replace each Operation that the class `client` inherits by a method. `method` makes it from the operation's
    function and the name of the client's method that runs its result."""
    members = {name: member for base in reversed(client.__mro__) for name, member in vars(base).items()}
    for name, member in members.items():
        if isinstance(member, Operation):
            make = member.make
            made = wraps(make)(method(make, "_run_steps" if isgeneratorfunction(make) else "_run"))
            setattr(client, name, made)


class ClientBase:
    """What both clients have besides operations."""

    _find_endpoints: ClassVar[Callable[..., Sequence[str]]]
    """`fallback.endpoints_of`, which does I/O, and so is not imported here."""

    def __init__(self, endpoints: str | Sequence[str], *keys: str | None, **options: Any) -> None:
        """`keys` and `options`: the other arguments of `Core`."""
        self._core = Core(endpoints, *keys, **options)

    @classmethod
    def from_profile(cls, name: str | Profile | None = None, **options: Any) -> Self:
        """Make a client from a profile in config.toml, which is in ~/.config/atoll by default.

        `name` is the name of a profile, or a Profile. Without it, the default profile is used, or the only one. `options`
        are further arguments of the client, such as `pin`. Raises NotFound if there is no such profile, and Invalid for a
        mistake in it or in the file.

        The client does not connect yet. If the profile's endpoints do not answer its first request, it turns to the other
        machines of the cluster, unless you pass `pin=True`. Clients and commands remember these in a file beside
        config.toml, if that folder can be written. Such a machine gets your credentials only after it has named the same
        cluster.
        """
        profile = name if isinstance(name, Profile) else load_profile(name)
        client = cls._at_endpoints(profile, **options)
        if not client._core.book.pinned:
            client._core.find_endpoints = partial(cls._find_endpoints, profile, thorough=True)
        return client

    @classmethod
    def _at_endpoints(cls, profile: Profile, **options: Any) -> Self:
        """`from_profile` for commands, which have looked for the other machines already."""
        return cls(
            profile.endpoints,
            access_key=profile.access_key,
            secret_key=profile.secret_key,
            token=profile.token,
            tls=profile.tls_context(),
            **options,
        )

    def on_trouble(self, tell: Callable[[str], None]) -> None:
        """Register the callback `tell`, which gets messages for the user. It replaces any earlier callback. A Client may
        call it from any thread.

        The callback gets a message when the client pauses before a retry, or repeats a write whose outcome is unknown. Such
        messages come at most once in 2 s. Retries of downloads are not reported. The callback also gets the messages about
        resumed and unfinished uploads.
        """
        self._core.on_trouble = tell


class BlockingClient(ClientBase):
    """A client whose operations are methods that block."""

    def __init_subclass__(cls, **options: Any) -> None:
        """Turn the operations of the subclass into blocking methods."""
        super().__init_subclass__(**options)
        _add_methods(cls, _blocking)

    def _run[T](self, call: Call[T], body: Any = None) -> T:
        raise NotImplementedError

    def _run_steps[T](self, steps: Steps[T]) -> T:
        raise NotImplementedError


class CoroutineClient(ClientBase):
    """A client whose operations are coroutines."""

    def __init_subclass__(cls, **options: Any) -> None:
        """Turn the operations of the subclass into coroutine methods."""
        super().__init_subclass__(**options)
        _add_methods(cls, _coroutine)

    async def _run[T](self, call: Call[T], body: Any = None) -> T:
        raise NotImplementedError

    async def _run_steps[T](self, steps: Steps[T]) -> T:
        raise NotImplementedError


def _blocking(make: Callable[..., Any], runner: str) -> Callable[..., Any]:
    def run(self: Any, *args: Any, **named: Any) -> Any:
        return getattr(self, runner)(make(self, *args, **named))

    return run


def _coroutine(make: Callable[..., Any], runner: str) -> Callable[..., Any]:
    async def run(self: Any, *args: Any, **named: Any) -> Any:
        return await getattr(self, runner)(make(self, *args, **named))

    return run
