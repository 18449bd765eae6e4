"""Limits on bytes, objects and bandwidth: the options that set them, and their text."""

import os
from collections.abc import Callable
from typing import Any

import click
from click.core import ParameterSource

from atoll.errors import Invalid
from peer.base.bandwidths import MIN_BYTES_PER_S, parse_bandwidth
from tools.clikit.common_options import remember
from tools.clikit.output import count_text, size_text

NONE = "none"
LIMITS = ("--quota", "--quota-objects")


class Size(click.ParamType):  # type: ignore[type-arg]  # not generic in all versions of click
    """A number of bytes, as in 500GB, or `none`, which becomes 0."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse a size such as 500GB into bytes. NONE gives 0, which means no limit."""
        from peer.runtime.option import NO_COMMA, parse_size  # imported here, as few commands get a size

        if value == NONE:
            return 0
        try:
            return parse_size(value)
        except Invalid:
            advice = f"give bytes, or a number with a unit as in 500GB, or {NONE}"
            self.fail(f"{value!r}: {NO_COMMA if ',' in value else advice}", param, ctx)


class ObjectSize(click.ParamType):  # type: ignore[type-arg]  # not generic in all versions of click
    """A number of bytes that is no limit, so `none` has no meaning."""

    name = "size"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        from peer.runtime.option import parse_size  # imported here, as few commands get a size

        try:
            return parse_size(value)
        except Invalid as problem:
            self.fail(str(problem), param, ctx)


class Rate(Size):
    """Bytes a second, as in 10MB, 10MB/s or 80Mbit. A number without a unit is bytes."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        text = str(value).strip()
        if "b" not in text.lower():
            return super().convert(text.removesuffix("/s"), param, ctx)
        try:
            return parse_bandwidth(text, least=1)  # the lowest limit depends on what is limited
        except Invalid as problem:
            self.fail(str(problem), param, ctx)


class Count(click.ParamType):  # type: ignore[type-arg]  # not generic in all versions of click
    """A number, or `none`, which becomes 0."""

    name = "number"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Parse a whole number of up to 18 digits, ignoring commas. NONE gives 0, which means no limit."""
        if value == NONE:
            return 0
        text = str(value).replace(",", "")
        if not (text.isascii() and text.isdigit() and len(text) < 19):
            self.fail(f"{value!r}: give a number, or {NONE}", param, ctx)
        return int(text)


def limits[F: Callable[..., Any]](command: F) -> F:
    """Add the options --quota and --quota-objects, which become `max_bytes` and `max_objects`."""
    command = click.option(
        "--quota-objects",
        "max_objects",
        type=Count(),
        metavar="N",
        help="Limit on the number of objects; `none` for no limit.",
    )(command)
    return click.option(
        "--quota",
        "max_bytes",
        type=Size(),
        metavar="SIZE",
        help="Storage limit, as in 500GB; `none` for no limit.",
    )(command)


def paced[F: Callable[..., Any]](command: F) -> F:
    """Add --limit, which `session.connect` applies to the command's client."""

    def check(context: click.Context, param: click.Parameter, value: int | None) -> Any:
        if value and value < MIN_BYTES_PER_S:
            if _is_count_for_listings(context, param):
                return remember(context, param, None)
            raise click.BadParameter(f"give at least {MIN_BYTES_PER_S // 1000}kB a second, or {NONE}")
        return remember(context, param, value)

    return click.option(
        "--limit",
        type=Rate(),
        metavar="RATE",
        expose_value=False,
        callback=check,
        help="Bandwidth limit per second for all transfers together, as in 1MB or 8Mbit: at least 10kB, or `none`.",
    )(command)


def _is_count_for_listings(context: click.Context, param: click.Parameter) -> bool:
    """`ls` has a --limit, too, with the same variable."""
    is_variable = context.get_parameter_source(str(param.name)) is ParameterSource.ENVIRONMENT
    return is_variable and os.environ[str(param.envvar)].isdigit()


def limits_text(max_bytes: int, max_objects: int) -> str:
    """Limits as text for people. 0 means no limit."""
    found = [size_text(max_bytes)] if max_bytes else []
    found += [count_text(max_objects, "object")] if max_objects else []
    return ", ".join(found) or NONE
