"""The decisions of `atoll backup restore`, as pure functions: what it asks before it writes, its exit code, and which
advice it ends with."""

from dataclasses import dataclass, field
from enum import Enum, auto
from typing import NamedTuple

from atoll.client.methods.restoring import EntryResult
from tools.clikit.exits import DONE, PARTLY

MAX_NAMED = 5


class Action(Enum):
    """What a restore does with one version. `--dry-run` prints the values."""

    RESTORE = "restore"
    REPLACE = "replace"
    ALREADY_THERE = "there"
    REJECTED = "stays"
    CONTENT_LOST = "lost"


def action_for(answer: EntryResult, *, has_content: bool) -> Action:
    """Classify the cluster's answer to a dry run. `has_content` is False if the backup has lost the version's bytes."""
    if answer.wants_content and not has_content:
        return Action.CONTENT_LOST
    if answer.outcome == "left":
        return Action.REJECTED
    if answer.outcome != "missing":
        return Action.ALREADY_THERE
    return Action.REPLACE if answer.replaces else Action.RESTORE


@dataclass(slots=True)
class Preview:
    """Counts what a restore would do, in versions."""

    restored: int = 0
    restored_bytes: int = 0
    already_there: int = 0
    impossible: int = 0
    replaced: int = 0
    """How many of `restored` replace a newer object."""
    replaced_names: list[str] = field(default_factory=list)

    def add(self, action: Action, name: str, size: int) -> None:
        if action is Action.ALREADY_THERE:
            self.already_there += 1
        elif action in (Action.REJECTED, Action.CONTENT_LOST):
            self.impossible += 1
        else:
            self.restored += 1
            self.restored_bytes += size
        if action is Action.REPLACE:
            self.replaced += 1
            self.replaced_names = [*self.replaced_names, name][:MAX_NAMED]


def needs_preview(*, dry_run: bool, has_yes: bool, is_repeated: bool) -> bool:
    """A preview reads the metadata of every version a second time, so --yes skips it. A repeated full restore always gets
    one, because people may have stored files since the earlier run."""
    return dry_run or not has_yes or is_repeated


class Risks(NamedTuple):
    """What a restore would destroy or expose."""

    deleted: int
    replaced: int
    has_new_readers: bool


class Question(Enum):
    DELETE = auto()
    REPLACE = auto()
    NEW_READERS = auto()


def questions(risks: Risks) -> list[Question]:
    """Return the questions to ask. The caller prints all risks before the first one, because --yes answers them all."""
    needed = {
        Question.DELETE: risks.deleted > 0,
        Question.REPLACE: risks.replaced > 0,
        Question.NEW_READERS: risks.has_new_readers,
    }
    return [question for question, is_needed in needed.items() if is_needed]


def may_replace(preview: Preview | None) -> bool:
    """Return whether the user has agreed to replace newer objects. No preview means --yes. After a preview, the user was
    asked only if it found such objects."""
    return preview is None or preview.replaced > 0


class Result(NamedTuple):
    """Counts what went wrong in a run."""

    failed: int
    damaged: int
    """How many of the failures are due to lost or corrupt files in the backup."""
    rejected: int
    """How many of the failures are versions that the cluster does not accept in its present state."""
    caveats: int
    is_refused: bool = False
    """Whether the run restored nothing, because the cluster may allow access that was revoked (TAKEOVER-2)."""

    @property
    def is_finished(self) -> bool:
        """Whether another run could restore nothing more."""
        return not self.is_refused and self.failed <= self.damaged + self.rejected


def exit_code(result: Result, failure_code: int, *, any_failure_is_partial: bool) -> int:
    """`failure_code` is the code that the failures alone would give. With `any_failure_is_partial`, the run counts as a
    partial success even if every version failed."""
    if result.failed:
        return PARTLY if any_failure_is_partial or result.damaged else failure_code
    return PARTLY if result.caveats else DONE


class Conclusion(Enum):
    """Selects the last message of a restore."""

    NO_MESSAGE = auto()
    UNFINISHED = auto()
    SOME_REJECTED = auto()
    BACKUP_DAMAGED = auto()
    FINISHED = auto()
    """A full restore succeeded. Only then may the cluster take the backup over, and continue to write it."""


def conclusion_of(result: Result, *, everything: bool) -> Conclusion:
    """`everything` is True for a full restore."""
    if result.is_refused:
        return Conclusion.NO_MESSAGE
    if not result.is_finished:
        return Conclusion.UNFINISHED
    if result.rejected:
        return Conclusion.SOME_REJECTED
    if not everything:
        return Conclusion.NO_MESSAGE
    return Conclusion.BACKUP_DAMAGED if result.damaged else Conclusion.FINISHED
