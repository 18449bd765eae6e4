"""The user behind the keys that operators make for one bucket, so that those outlive the operator's account."""

from contextlib import suppress
from typing import Final

from atoll.errors import Conflict, NotFound
from peer.identity.accounts.names import MAX_CHARACTERS
from peer.identity.accounts.records import DISABLED, NEW, USER, User, value_of
from peer.identity.accounts.users import NewUser, Users
from peer.objects.heads import Bucket

FOR_BUCKET: Final = "for bucket"
"""In `User.more`: the name of the bucket for which the user was made. Grants go by name, too, so the keys for a deleted
bucket open the tenant's next one of that name, and have to be found again."""
MAX_NAMES: Final = 99


async def application_user(users: Users, bucket: Bucket) -> tuple[User, bool]:
    """Find or create the bucket's user, and return whether it is new. It is called BUCKET-app, or BUCKET-app-2 and so
    on if that name is somebody else's or retired. An interrupted or concurrent creation is completed."""
    for number in range(1, MAX_NAMES + 1):
        suffix = "-app" if number == 1 else f"-app-{number}"
        name = bucket.name[: MAX_CHARACTERS - len(suffix)] + suffix
        if (user := await users.of_login(name)) is None:
            try:
                new = NewUser(name, tenant=bucket.tenant, fields={FOR_BUCKET: bucket.name})
                return await users.create(new), True
            except Conflict:
                user = await users.of_login(name)
        if user is None or not _is_for(user, bucket):
            continue
        if user.state == DISABLED:
            raise Conflict(
                f"user {user.name}, who has the keys for bucket {bucket.name!r}, is disabled; revoke the keys that must"
                f" not work again, and run `atoll user enable {user.name}`",
                code="UserDisabled",
                status=409,
            )
        with suppress(NotFound):  # its creation was undone, or began too long ago (USER-3)
            return (await users.activate(user.id), True) if user.state == NEW else (user, False)
    raise Conflict(
        f"no name is free for a user of bucket {bucket.name!r}; use `atoll user create` and `atoll key create`",
        code="NameTaken",
        status=409,
    )


def _is_for(user: User, bucket: Bucket) -> bool:
    """A user who has since been moved, promoted or given a way to sign in counts as somebody else."""
    is_person = user.password or user.email or user.sso or user.role != USER
    return value_of(user, FOR_BUCKET) == bucket.name and user.tenant == bucket.tenant and not is_person
