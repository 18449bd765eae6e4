"""WebDAV (RFC 4918, classes 1 and 2) under /dav/: a front over the same objects and the same gate. Start at `server`.

server        method -> handler; OPTIONS; errors
signin        Basic with an access key
documents     XML of requests and answers
quirks        what depends on the User-Agent, with sources

mount         the path that a proxy shows for /dav/
places        path -> bucket and key
names         keys that are no file names
spellings     refuses deletions that rest on a confusion of names
visible       what the sender may know of
properties    PROPFIND

files         GET, HEAD, PUT
dates         conditions by date
failures      spares a file after a failed upload
patches       PROPPATCH: file times
mediatypes    types by extension
placeholders  the empty file that some clients store first

tree          MKCOL, DELETE, COPY, MOVE
saving        moves of files, and saves by a temporary file
removals      what ends with a file, and what a save keeps
folders       work on each key of a folder
moves         waits for the move of a folder

locks         LOCK, UNLOCK, lockdiscovery
guard         checks a change against the locks and the If header
ifheader      parses that header
locktable     how locks are stored
"""
