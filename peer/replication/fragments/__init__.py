"""Fragments: a large chunk as k data and m parity parts on k + m peers, of which any k restore it.

    names         what a fragment is called
    holder        what a peer answers about the fragments that it holds
    seating       the holders of one chunk, and which of them are enough
    memory        where fragments lie in the buffers
    put, get      the fragments of one chunk on their way to their holders, and from them
    spans         a range of a chunk, from only those bytes of its data fragments
    refer         references to fragments that are stored already
    search        finds a chunk in whatever form it has
    coordinator   what `Chunks`, the coder and repair use: `Fragments`

May import the base of `peer.replication`, and `chunks`, whose second `ChunkStore` keeps the fragments.
"""
