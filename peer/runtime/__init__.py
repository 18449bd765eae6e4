"""Starts, runs and ends one peer. This package may import all others of `peer`. Start reading at `run`, then `peer`.

run             the process: checks, then a peer until a signal, or several in turn if it has to start again
peer            the life of one peer: start, entering the ring, serving, stop
drain           the first part of a stop: ends the service to clients
core            builds and starts registers, chunks and healing, on a clock, network and disk that are passed in
object_layer    builds objects, accounts and backups on that; the simulators run these two modules, too
assembly        builds the real clock, network and disk for them, and the status and the ports
parts           the records in which it returns them, one for each layer
network         how these parts find and call other peers
changes         informs the parts when the ring, a member or the peer's own condition changes
settings        every option, its default and its limits
option          the kinds of options, and how sizes and times are written

Before and during a start:
preflight       refuses options and ports that cannot work
founding        refuses a change of the options that only create a cluster
selftest        tests the installed packages
examine         checks a machine and a data directory without a start: `atoll doctor`
duplicate       refuses to start a copy of a running peer's directory
older_database  keeps a peer from starting with a database that is older than its disk
segment_check   compares the rows of chunks with the files
census          does that for a large disk while the peer serves
summary         keeps what was computed from the rows from a stop to the next start
chunk_trial     stores and reads a small and a large chunk
identity_files  the files with the cluster key, the options and the root key
cluster_file    the file with the last known addresses of the other peers
mail            makes what sends mails and codes, from the options
local_keys      opens the sealed files of a data directory, for commands and before its peer runs
masterkeys      reads the master keys of encrypted buckets from where the options say
tls_options     makes or reads the certificates for clients, as the options say

The ring:
bootstrap       founds a cluster on its first run, and not again: `atoll init`
join            founds a ring, asks to be admitted to one, or admits other peers
rejoin          returns a peer that lost its database to the ring, under a new id
divergence      keeps it from rejoining if its database may have writes that the cluster lacks

While it runs:
realenv         the real clock, random source, tasks and disk threads
dispatch        decodes messages from other peers
bulkservice     receives chunks from other peers, and sends them
housekeeping    watches the free space, and returns unused memory to the system
watermark_keeper  notes on the disk how far the database has come
compaction      empties the segments on btrfs that keep the space of deleted records
twin            lets one of a machine's two disks go on when the other fails
resignation     ends a peer whose disk is read-only or hangs, if it is not needed
advertise       changes the advertised address when that of the machine has changed
faults          simulates a cut network or a full disk for `atoll dev`
notify          reports the state of the process to systemd, or another supervisor

machine/        one machine: a peer for each disk, and their supervisor
recovery/       reads the disks of stopped peers: `atoll recover`
"""
