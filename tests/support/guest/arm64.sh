#!/usr/bin/env bash
# arm64.sh FOLDER UV: unpacks Debian's Python for ARM64 there, with the locked wheels.
# It needs no root, runs nothing emulated, and leaves this machine's apt and dpkg as they are.
set -euo pipefail
rm -rf "$1"/{apt,root,packages} && mkdir -p "$1"/apt/{lists,archives}/partial "$1/root"
state=$(realpath "$1/apt") root=$(realpath "$1/root")
apt=(apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "APT::Sandbox::User=$(id -un)"
  -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state")
touch "$state/status"
"${apt[@]}" update
"${apt[@]}" install --download-only --no-install-recommends python3 libstdc++6 linux-libc-dev
for package in "$state"/archives/*.deb; do dpkg-deb --extract "$package" "$root"; done
[ -e "$root/lib" ] || ln -s usr/lib "$root/lib"
rm -r "$state"
# This machine's Debian has the same version of Python, so its bytecode fits.
"$2" pip install --quiet --python /usr/bin/python3 --python-platform aarch64-manylinux_2_28 --only-binary :all: \
  --target "$1/packages" --require-hashes --requirement requirements.txt --requirement requirements-media.txt
/usr/bin/python3 -m compileall -q "$root"/usr/lib/python3* "$1/packages"
