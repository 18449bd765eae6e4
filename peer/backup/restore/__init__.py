"""Takes in what a restore sends. Versions of objects go to `peer.objects.versions.from_backup`.

steps       what a restore sends, and what it is answered; start here
catalog     the steps that concern no object
accounts    those for accounts
buckets     those for buckets
monitor       what status knows of closed buckets, and of their restore
readers     who can read the destination, and could not read the source
shares      the links and shares that ended with a removed bucket
"""
