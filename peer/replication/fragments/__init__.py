"""Fragments: a large chunk as k data and m parity parts on k + m peers, of which any k restore it.

    names     what a fragment is called
    holder    what a peer answers about the fragments that it holds

May import the base of `peer.replication`, and `chunks`, whose second `ChunkStore` keeps the fragments.
"""
