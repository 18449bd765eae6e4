"""Features that are built on objects and accounts.

backup/          keeps a copy elsewhere, and takes in what a restore sends
rewind/          objects at an earlier time
moves/           moves of files and folders, which the cluster finishes
notifications/   tells targets what happens to objects
bucketsettings/  the table of the settings of buckets
clusterkey/      which cluster keys a peer uses, and how the key is replaced
"""
