"""Rules by which a command refuses an option that it would ignore: the option `needs` or `excludes` another.

    @click.command()
    @needs("--versions", "--recursive")
    @excludes("--version", "--recursive", Case("several objects", lambda given: len(given["targets"]) > 1))
    def rm(...): ...

RULE-1  A command line that breaks a rule is a usage error, raised before the command begins.
RULE-2  Only flags and arguments are refused. A value from the environment or a config file gives way instead, as it is
    usually meant for other commands.

An option that only permits or bounds something, such as --yes or --jobs, needs no rule: it holds in any case.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import wraps
from typing import Any, Literal, cast

import click
from click.core import ParameterSource


@dataclass(frozen=True, slots=True)
class Case:
    """A kind of command line, with its name for messages. `holds` gets the values by the names of the parameters. With
    `option`, that option must be given, too."""

    text: str
    holds: Callable[[Mapping[str, Any]], object] = lambda given: True
    option: str | None = None


COMMAND = Case("this command")
"""Always holds: for a command that needs one of several options, or has no use for a shared one."""


def output(form: str) -> Case:
    """The case that --output has this value."""
    return Case(f"--output {form}", lambda given: given["output"] == form, "--output")


@dataclass(frozen=True, slots=True)
class Rule:
    """One rule. The functions named like its kinds say what they mean."""

    kind: Literal["needs", "excludes", "overrides"]
    subject: Case
    others: tuple[Case, ...]

    def enforce(self, line: _Line) -> None:
        """Raise UsageError if flags and arguments break the rule. Otherwise drop the values that give way (RULE-2)."""
        subject = self.subject
        if self.kind == "needs":
            if line.has(subject) and not any(map(line.has, self.others)):
                if line.typed(subject):
                    raise line.refusal(subject, "without", *self.others)
                line.drop(subject)
            return
        for other in sorted(self.others, key=line.typed, reverse=True):
            if not (line.has(subject) and line.has(other)):
                continue
            if line.typed(subject) and line.typed(other):
                raise line.refusal(other, "with", subject)
            if not line.typed(other):
                line.drop(other)
            elif self.kind == "excludes":
                line.drop(subject)
            else:
                source = "which the environment or the config file sets"
                click.echo(f"warning: {other.text} has no effect with {subject.text}, {source}", err=True)


def needs[F: Callable[..., Any]](subject: str | Case, *one_of: str | Case) -> Callable[[F], F]:
    """`subject` works only together with at least one of the others."""
    return _ruled(Rule("needs", _case(subject), tuple(map(_case, one_of))))


def excludes[F: Callable[..., Any]](subject: str | Case, *others: str | Case) -> Callable[[F], F]:
    """`subject` works with none of the others. If neither side is on the command line, `subject` wins: name the safer
    one first."""
    return _ruled(Rule("excludes", _case(subject), tuple(map(_case, others))))


def overrides[F: Callable[..., Any]](subject: str | Case, *others: str | Case) -> Callable[[F], F]:
    """As `excludes`, for a mode such as --dry-run, which must hold wherever it comes from. The command has to ignore the
    others in that mode."""
    return _ruled(Rule("overrides", _case(subject), tuple(map(_case, others))))


def rules_of(command: click.Command) -> tuple[Rule, ...]:
    """The rules of a command, in the order in which they are enforced."""
    return getattr(command.callback, "rules", ())


def _case(term: str | Case) -> Case:
    return Case(term, option=term) if isinstance(term, str) else term


def _ruled[F: Callable[..., Any]](rule: Rule) -> Callable[[F], F]:
    def add(function: F) -> F:
        @wraps(function)
        def checked(*arguments: Any, **values: Any) -> Any:
            rule.enforce(_Line(click.get_current_context(), values))
            return function(*arguments, **values)

        vars(checked)["rules"] = (rule, *getattr(function, "rules", ()))
        return cast(F, checked)

    return add


class _Line:
    """The values of a running command and where they come from. Those of shared options are in the root context's
    `Settings`, the others in `values`."""

    def __init__(self, context: click.Context, values: dict[str, Any]) -> None:
        self._context = context
        self._values = values
        self._shared = context.find_root().obj

    def has(self, case: Case) -> bool:
        given = dict(self._values)
        if case.option is not None:
            option, name = self._option(case.option)
            if name not in given:
                given[name] = getattr(self._shared, name)
            unset = given[name] in (None, ()) or (given[name] is False and not option.secondary_opts)
            if unset or self._sources(name) <= {None, ParameterSource.DEFAULT}:
                return False
        return bool(case.holds(given))

    def typed(self, case: Case) -> bool:
        return case.option is None or ParameterSource.COMMANDLINE in self._sources(
            self._option(case.option)[1]
        )

    def drop(self, case: Case) -> None:
        assert case.option is not None, "an argument is always typed"
        option, name = self._option(case.option)
        if name in self._values:
            self._values[name] = () if option.multiple else option.to_info_dict()["default"]
        else:
            setattr(self._shared, name, getattr(type(self._shared)(), name))
        for context in self._contexts():
            context.set_parameter_source(name, ParameterSource.DEFAULT)

    def refusal(self, case: Case, word: str, *others: Case) -> click.UsageError:
        *first, last = (other.text for other in others)
        listed = f"{', '.join(first)} or {last}" if first else last
        return click.UsageError(f"{case.text} cannot be used {word} {listed}", self._context)

    def _option(self, flag: str) -> tuple[click.Option, str]:
        """The option of the command, or else of the nearest group above it that has it; and its name."""
        options = (param for context in self._contexts() for param in context.command.params)
        option = next(one for one in options if isinstance(one, click.Option) and flag in one.opts)
        return option, str(option.name)

    def _sources(self, name: str) -> set[ParameterSource | None]:
        return {context.get_parameter_source(name) for context in self._contexts()}

    def _contexts(self) -> list[click.Context]:
        found = [self._context]
        while found[-1].parent is not None:
            found.append(found[-1].parent)
        return found
