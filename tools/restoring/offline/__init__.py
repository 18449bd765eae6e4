"""The commands that read a backup without a cluster.

browsing         `atoll backup ls`
fetching         `atoll backup get`: writes objects to a local disk
verifying        `atoll backup check --from`: verifies a backup without a cluster
offline_command  what `ls` and `get` share: the faults that they meet, and the exit code
rows             a row of `ls`, and how it is printed
key_rows         the rows for one key
folder_rows      the rows for one folder
"""
