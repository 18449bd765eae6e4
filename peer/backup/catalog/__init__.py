"""What a backup carries besides objects. `peer.backup.restore` takes it back in.

areas       both areas, as one backup sees them; start here
accounts    the area `.accounts`
buckets     the area `.buckets`
common      what they share
"""
