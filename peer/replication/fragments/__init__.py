"""Fragments: a large chunk as k data and m parity parts on k + m peers, of which any k restore it.

    names         the names of fragments
    holder        what a peer answers about the fragments that it holds
    seating       the holders of one chunk, and which of them are enough
    memory        where fragments lie in the buffers
    put, get      sends the fragments of one chunk to their holders; fetches them
    spans         reads a range of a chunk without fetching whole fragments
    refer         adds references to fragments that are stored already
    search        finds a chunk in whatever form it has
    coordinator   what `Chunks`, the coder and repair use: `Fragments`

May import the base of `peer.replication`, and `chunks`, whose second `ChunkStore` keeps the fragments.
"""
