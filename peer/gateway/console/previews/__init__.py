"""Previews: small, harmless forms of what users stored, made in other processes. `peer.gateway.api.data.previews` sends
them.

kinds        which objects have a preview, and of which kind
service      the peer's side: the queue, the cache, and the child processes
excerpts     the parts of a video that the peer hands over
child        the child process, which forks a worker for each preview
confinement  what a worker may still do
pictures     scales pictures down
heif         does so for HEIC
heif_items   reads the structure of a HEIC file
videos       takes a still from a video
frames       what `heif` and `videos` need of FFmpeg, which the optional extra `media` installs
markdown     parses Markdown into a tree

Start with `service`. A peer imports neither `child` nor any decoder.

PREVIEW-1  Stored bytes are decoded only in a worker that is confined, and that sees no other object.
PREVIEW-2  Neither an object nor its preview is written to a disk.
"""
