"""Buckets and objects.

buckets   /v1/buckets
settings  /v1/buckets/{bucket}/NAME for each setting of a bucket
objects   /v1/buckets/{bucket}/objects
authors   who added the objects of a listing
versions  /v1/buckets/{bucket}/versions
tags      /v1/buckets/{bucket}/tags
details   /v1/buckets/{bucket}/details: all that is stored about an object
uploads   /v1/buckets/{bucket}/uploads: objects that arrive in parts
forms     /v1/buckets/{bucket}/upload, for HTML forms
copies    /v1/buckets/{bucket}/copy and /move
moves     /v1/moves: moves of folders, which the cluster finishes
bulk      /v1/buckets/{bucket}/delete: many objects in one request
batches   /v1/buckets/{bucket}/put and /get: many small objects in one request
rewind    /v1/buckets/{bucket}/rewind
archives  /v1/archives: many objects as one zip file
zips      writes a zip file while it is sent, with file names that every disk accepts
previews  ?preview= at objects, signed addresses and share links
"""
