"""Takes in what a restore sends. Versions of objects go to `peer.objects.restoring`.

steps       what a restore sends, and what it is answered; start here
catalog     the steps that concern no object
accounts    those for accounts
buckets     those for buckets
"""
