"""The catalog is what a backup holds besides objects: accounts and bucket settings. `peer.services.backup.restore` restores
it.

areas       combines both areas for one backup, and maps changed rows to their keys; start here
accounts    the area `.accounts`: users, tenants, access keys, links and the like
buckets     the area `.buckets`: each bucket's record, rights and settings
common      helpers for both: reading rows, and converting them to JSON
"""
