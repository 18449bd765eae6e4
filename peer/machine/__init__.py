"""One machine with all its disks: `atoll serve`. It runs one peer (`peer.runtime`) for each disk.

settings     the machine's options
"""
