"""The cluster key, and its replacement while clients work. Start reading at `rotation`.

held        the keys of one peer: the one in use, new ones from its files, and former ones from the epoch
rotation    `atoll ring rotate-key`: asks all peers, changes the epoch, and has the stored secrets sealed again
sealed      keeps the cluster key and the other secrets of a data directory sealed, if there is a master key
stored      the rows with sealed secrets

docs/internals/security.md says what is derived from the key, and what becomes of it.
"""
