"""The cluster's side of a restore: applies the steps that `atoll backup restore` sends. Start at `steps`.

The catalog is everything in a backup besides objects: accounts and bucket settings. Versions of objects are restored by
`peer.objects.versions.from_backup` instead.

steps     the requests and responses of the restore API
catalog   runs the steps that do not concern objects
accounts  restores users, tenants, keys, links and policies
buckets   creates buckets, and restores their settings
readers   finds who can read the destination but could not read the source
shares    finds the links and shares that ended when a bucket was removed
monitor   reports to status which buckets are closed for a restore, and whether it still runs
"""
