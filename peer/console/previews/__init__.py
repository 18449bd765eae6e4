"""Previews: small, harmless forms of what users stored, made in other processes. `peer.api.data.previews` sends them.

kinds        which objects have a preview, and of which kind
service      the peer's side: the queue, the cache, and the child processes
child        the child process, which forks a worker for each preview
confinement  what a worker may still do
pictures     scales pictures down
markdown     parses Markdown into a tree

Start with `service`. A peer imports neither `child` nor any decoder.

PREVIEW-1  Stored bytes are decoded only in a worker that is confined, and that sees no other object.
PREVIEW-2  Neither an object nor its preview is written to a disk.
"""
