"""Keeps a restore from giving access that nobody has asked for.

CATALOG-4  After a restore to an earlier time, nobody can do what was forbidden then, or is forbidden in the backup's newest
    state. An attacker's deletions of accounts look like revocations, and count as such: a key is cheap to make again,
    whereas a stolen one that works again goes unnoticed.

ended          applies that rule to a plan
account_rules  what the rule leaves of each row of the accounts (pure)
bucket_rules   what it leaves of a bucket's settings (pure)
object_acls    withholds the ACLs that would make objects public again
object_tags    finds the objects whose tags may have closed them since
account_rows   the fields of those rows, and which of them concern access
grants         withholds the last grants of a backup that was behind
readers        reports who can read the restored files
shares         prints the commands that recreate the shares of a removed bucket
"""
