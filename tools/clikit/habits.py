"""What people type who know `aws s3`, `mc` or `rclone`, and Atoll's way to do it. Used only for errors, so nothing here
changes what a command line means."""

import difflib
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress

from atoll.errors import AtollError, NotFound

JOIN = (
    "a new peer joins when you start it: use `atoll peer --data DIR --join HOST:7402 --cluster-key-file FILE`."
    " For a whole machine, see --invite in `atoll setup --help`; for a local test cluster, use `atoll dev add`"
)

COMMANDS = {
    "s3": "leave out `s3`, as in `atoll ls s3://BUCKET`",
    "s3api": 'run `eval "$(atoll env)"`; then `aws s3api` works with this cluster',
    "list, lsd, lsf, lsl, dir": "use `atoll ls BUCKET`",
    "lsjson": "use `atoll ls BUCKET -o json`",
    "tree, ncdu": "use `atoll du BUCKET --depth 3` for folders, or `atoll ls -r BUCKET` for every object",
    "size": "use `atoll du BUCKET`",
    "about": "use `atoll usage`",
    "copy, copyto, upload, download": "use `atoll cp SOURCE TARGET`, with -r for a folder",
    "move, moveto, rename": "use `atoll mv SOURCE TARGET`, with -r for a folder",
    "mirror": "use `atoll sync SOURCE TARGET`",
    "diff, check": "use `atoll sync --dry-run --delete SOURCE TARGET`",
    "pipe, rcat, touch": "use `atoll put - BUCKET/KEY`, which reads stdin",
    "head": "use `atoll cat BUCKET/KEY | head`",
    "md5sum, sha1sum, hashsum": "use `atoll cat BUCKET/KEY | md5sum`, or a similar program",
    "mkdir": "use `atoll mb BUCKET`; a folder appears when you upload into it",
    "rmdir": "use `atoll rb BUCKET`; a folder disappears with its last object",
    "delete, deletefile, del, remove": "use `atoll rm BUCKET/KEY`, with -r for a folder",
    "purge": "use `atoll rm -r --versions BUCKET`, then `atoll rb BUCKET`",
    "cleanup": "use `atoll uploads BUCKET --abort`",
    "undo": "use `atoll restore BUCKET/KEY`, or `atoll rewind BUCKET --to TIME`",
    "presign, link, share download": "use `atoll share BUCKET/KEY --for 1h`",
    "share upload": "links are for downloads; for uploads use `atoll key create --write BUCKET/PREFIX --for 1d`",
    "alias, config, configure": "use `atoll profile add NAME --endpoint URL --credentials-file FILE`",
    "listremotes": "use `atoll profile list`",
    "mount": 'run `eval "$(atoll env)"`, and mount the bucket with rclone or s3fs',
    "anonymous": "use `atoll bucket policy BUCKET --public PREFIX`",
    "website": "use `atoll bucket website BUCKET --publish`",
    "versioning": "use `atoll bucket versioning BUCKET --enable`",
    "ilm, lifecycle": "use `atoll bucket lifecycle BUCKET`",
    "retention, legalhold": "use `atoll bucket lock BUCKET`; S3 clients can lock single versions",
    "cors": "use `atoll bucket cors BUCKET`",
    "event, watch": "use `atoll bucket notify BUCKET` for changes of objects, `atoll events` for the cluster",
    "encrypt": "use `atoll bucket set BUCKET --encrypt`",
    "quota": "use `atoll bucket set BUCKET --quota 500GB`",
    "replicate": "use `atoll backup add` to keep a copy in another store",
    "idp": "use `atoll provider`",
    "ping, ready": "use `atoll health`",
    "join, node join, node add, cluster join": JOIN,
    "server": "use `atoll serve DIR`",
    "info, admin info": "use `atoll status`",
    "admin": "leave out `admin`, as in `atoll user`, `atoll group`, `atoll policy` and `atoll top`",
    "admin accesskey, user svcacct": "use `atoll key`",
    "admin heal, admin scanner, heal": "Atoll heals by itself; `atoll repair status` shows the progress",
    "admin trace": "use `atoll trace`",
    "admin logs, logs": "use `atoll events --types log`",
    "admin decommission": "use `atoll node remove NAME`",
    "admin rebalance": "Atoll rebalances by itself; `atoll status` shows the progress",
    "admin kms": "use `atoll encryption`",
    "admin config, admin service": "settings are options of `atoll serve`; restart it to change them",
    "admin prometheus": "Prometheus reads /metrics at the API port (7401)",
    "policy attach, policy detach": "use `atoll user set USER --policy NAME`",
}

SYNONYMS = (
    ("list", "ls"),
    ("create", "add", "set", "new"),
    ("delete", "remove", "revoke", "rm"),
    ("show", "status", "info", "get"),
)
"""Verbs of groups, as in `atoll user add`."""

OPTIONS = {
    "--json": "use `-o json`",
    "--query": "use `-o json`, and filter with jq",
    "--endpoint-url": "use --endpoint, with the API port (7401) instead of the S3 port",
    "--seed, --seeds, --bootstrap": "`atoll peer` and `atoll serve` take a seed with --join, as in --join HOST:7402",
    "--region": "Atoll needs no region; leave it out",
    "--no-verify-ssl, --insecure, --no-check-certificate, --ca-bundle": "give the cluster's ca.pem with --ca-file",
    "--dryrun, --dry-run, -n": "`atoll sync` has --dry-run; `atoll ls -r BUCKET/PREFIX` shows what -r would include",
    "--exclude, --include, --filter": "`atoll sync` has --exclude, and `atoll find` has --name",
    "--older-than, --newer-than, --min-age, --max-age": (
        "`atoll find` has --older-than and --newer-than; to delete by age, use `atoll bucket lifecycle`"
    ),
    "--recursive, -r, -R": "ls, cp, mv, rm, put and get have -r; sync, du and find always include subfolders",
    "--force": "--yes answers questions; to empty a bucket, use `atoll rm -r --versions BUCKET`",
    "--remove": "`atoll sync` has --delete",
    "--overwrite, --preserve, -a": "that is the default; leave it out",
    "--ignore-existing, --no-clobber": "put and cp have --if-none-match '*'; mb accepts an existing bucket",
    "--human-readable, -l": "sizes and times are shown by default; leave it out",
    "--summarize": "use `atoll du BUCKET`",
    "--progress, -P, --no-progress, --quiet, -q": "progress is shown on a terminal only, on stderr; leave it out",
    "--transfers, --max-workers": "use --jobs",
    "--version-id, --vid": "use --version ID",
    "--versions": "use `atoll versions -r BUCKET`",
    "--incomplete": "use `atoll uploads BUCKET`",
    "--rewind": "ls and get have --at TIME",
    "--expires-in, --expire": "use --for, as in --for 12h",
    "--metadata, --attr": "use --meta NAME=VALUE",
    "--tags, --cache-control": "`atoll put` has --tag NAME=VALUE and --header 'NAME: VALUE'",
    "--acl": "use `atoll bucket policy BUCKET --public PREFIX`, or `atoll share BUCKET/KEY`",
    "--sse, --enc-s3": "use `atoll bucket set BUCKET --encrypt`",
    "--storage-class": "storage classes are only labels, which S3 clients can set; leave it out",
    "--with-versioning, --with-lock": "create the bucket, then use `atoll bucket versioning` and `atoll bucket lock`",
}

NO_WILDCARDS = (
    "Atoll does not expand `*`; use -r for a folder, or find keys with `atoll find BUCKET --name '*.txt'`"
)


def way(table: Mapping[str, str], typed: str) -> str | None:
    """The advice of COMMANDS or OPTIONS for what was typed."""
    return next((advice for habits, advice in table.items() if typed in habits.split(", ")), None)


def unknown_command(group: Sequence[str], words: Sequence[str], known: Sequence[str]) -> str:
    """The error for `words`, which begin with none of the `known` commands. `group`: the words before them."""
    typed, path = " ".join([*group, words[0]]), " ".join(["atoll", *group])
    advice = way(COMMANDS, " ".join([*group, *words[:2]])) or way(COMMANDS, typed)
    if advice is None:
        near = [verb for verbs in SYNONYMS if group and words[0] in verbs for verb in verbs if verb in known]
        near = near[:1] or difflib.get_close_matches(words[0], known, 2, cutoff=0.7)
        advice = f"did you mean {' or '.join(near)}?" if near else f"see `{path} --help`"
    return f"there is no command {typed!r}; {advice}"


def misread_name(error: AtollError) -> str | None:
    """Advice if the name that an error quotes has a wildcard, or begins with a profile as in `mc` and `rclone`."""
    from atoll.client.profile import read_profiles

    if error.code in ("NoSuchBucket", "InvalidBucketName"):
        with suppress(AtollError):
            for name in read_profiles().usable:
                if re.search(f"'{re.escape(name)}['/:]", str(error)):
                    return (
                        f"{name} is a profile, which is not part of a path: write --profile {name} BUCKET/KEY"
                    )
    return NO_WILDCARDS if isinstance(error, NotFound) and "*" in str(error) else None
