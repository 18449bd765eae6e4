"""The cluster's side of a restore: applies the steps that `atoll backup restore` sends. Start at `steps`.

This package restores the catalog; `peer.objects.versions.from_backup` restores objects. Terms and common parameters:

- The **source** is a bucket, folder or key in the backup. The **destination** is where this cluster stores its objects.
- `name` and `state` are a bucket's name and configuration in the backup; `desired` is that configuration, decoded.
  Its `rights` are the texts of its policy, ACL and the like.
- `into` and `tenant` are "" unless the user has chosen another bucket or tenant.
- An outcome is "restored" (done now), "there" (not needed), "missing" (needed, but this is a dry run) or "left" (left out).

steps           the requests and responses of the restore API
catalog         runs the steps that do not concern objects
batches         processes the entries of a step, a few at a time
full_restore    begins and ends the restore of a whole backup
account_window  decides when accounts may be written
accounts        restores users, tenants, keys, links and policies
buckets         creates buckets, and restores their settings
desired_bucket  decodes a saved bucket, and adapts it to another name or tenant
destination     checks that a bucket may receive the objects
principals      converts the ids in a bucket policy to those of this cluster
access_views    collects the tenant, policy and ACL of the source and of the destination
readers         finds who can read the destination but could not read the source
shares          finds the links and shares that ended when a bucket was removed
monitor         reports to status which buckets are closed for a restore, and whether it still runs
"""
