"""`atoll sim objects`: whole peers, with objects, chunks and garbage collection.

Modules:
    world, day, expected                 one run; the options of a long one; what many must contain
    whole_peer                           the object layer of a process, and what the judges observe of it
    expiry, notified                     the record of what expires; the target of notifications
    clients, uploads, version_clients    what all clients share; puts in parts; a bucket that keeps versions
    recreated                            an encrypted bucket that is deleted and created again
    moving                               deletions during a move, with the real periods; status must become healthy
    ending                               after all faults, owners and holders have exactly what heads name
    margins, wholeness                   never less redundancy than promised (P2); status promises only what is so (P7)
    windowschedules                      directed runs with faults between writes and their confirmation
    zoneschedules                        directed runs with fallbacks on machines of several disks
    codeschedules, controls              directed runs with a code; the negative controls
"""
