"""Downloads, uploads in parts, and batches of small objects.

transfer                  checks of what was transferred; the state of a download
download  aio_download    reading an object
seeking                   an object as a file that can seek
assembly                  the state of an upload in parts, and how it is resumed
uploading  aio_uploading  sending the parts, several at a time
batches                   many small objects in one request, for the commands
"""
