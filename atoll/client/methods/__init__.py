"""What both clients can do, by subject; written once, without I/O.

operations  how an operation becomes a method of both clients: start here
buckets     buckets and their settings
objects     objects, versions, tags and share links
deletions   deleting many objects with few requests
moves       moves of folders that the cluster carries out
past        rewinding a bucket
people      users, tenants, access keys, targets of notifications
policies    policies and groups
providers   providers of OpenID Connect
cluster     peers and the ring
backups     backups
restoring   the steps of a restore from a backup
"""
