"""The client and the commands on systems other than Linux.

tour        uses them against a cluster; a program that needs only what Atoll needs
imitation   runs the tour with what Windows or macOS lacks hidden from Atoll's modules
windows.sh  installs Windows' Python, to run the tour under Wine
disks       imitates disks that take different names for the same
"""
