"""The ring: which members own which partition of the key space. Pure functions over data.

Start at `placement`, whose docstring states the rules. It builds on `shares` (what each member should hold) and `draft`
(the moves that achieve it). Then read `epoch`, the record that peers agree on.

- `members`    a member of the cluster and its checks
- `hashing`    placement key -> partition (128-bit MurmurHash3)
- `circle`     virtual tokens on a circle; the clockwise walk is a partition's preference order
- `table`      the immutable partition -> owners table, its encoding, and what moved between two of them
- `shares`     the fair share of every member under the zone rules (water-filling, exact fractions)
- `draft`      a table being changed: which single replica may still move, and the search that balances it
- `placement`  `place(previous, members, replicas, partition_power) -> Table`
- `code`       an erasure code, k+m, and its limits
- `seats`      the second table: which member holds which fragment of a partition's chunks
- `levels`     the table of format levels: what each allows, and what a peer needs for it
- `epoch`      the record a ring change decides: members, table, seats, voters; its versioned encoding
- `zones`      which copies suffice to acknowledge a chunk, and which members are its fallbacks
- `space`      how much a ring holds, which losses it survives, and the best code for it
- `room`       whether members have the capacity for their shares
- `expansion`  which disks to add to a full ring
- `changes`    each change that an operator or a joining peer can ask for, as a function from one epoch to the next
- `wishes`     parses an operator's choice of code: `auto`, `4+2` or `off`
- `eviction`   which dead members are removed automatically, and when

The package imports nothing else of this project, does no I/O, and reads no clock, random number or `hash()`. Tables are
computed without floats, so two peers that place the same input get the same table. The decided epoch carries the whole
table, so that peers of different software versions agree on it, too. Only `eviction` deals with time, as seconds that
its caller passes in.

Bad input and malformed bytes raise `ValueError`; then nothing has changed. docs/internals/consensus.md describes how an
epoch is decided.
"""
