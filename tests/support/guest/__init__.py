"""qemu: a guest for the tests that need root, FUSE and loop devices, on a machine that lacks them, and other processors.

build.sh    makes the guest's kernel and initramfs from Debian's packages
init.sh     its first process
qemu        runs tests in it
arm64.sh    unpacks a Python for ARM64
processors  runs Python on the processor of a NAS
"""
