"""An object's bytes on the caller's side: memory, streams and files.

bodies         where the bytes of a put come from
parts  pieces  the sizes of the parts of a large body; cutting it into them
files          the file that a download is saved to
partfiles      the temporary files of downloads
mediatypes     the media type of a file, by its name
filenames      the names that Windows reserves
"""
