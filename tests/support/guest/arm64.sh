#!/usr/bin/env bash
# arm64.sh FOLDER BIN: unpacks Debian's C libraries and conda-forge's Python for ARM64 there, with the locked wheels.
# It needs no root, runs nothing emulated, and leaves this machine's apt and dpkg as they are.
set -euo pipefail
rm -rf "$1"/{apt,root,python,packages} && mkdir -p "$1"/apt/{lists,archives}/partial "$1/root"
state=$(realpath "$1/apt") root=$(realpath "$1/root")
apt=(apt-get -qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "APT::Sandbox::User=$(id -un)"
  -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state")
touch "$state/status"
"${apt[@]}" update
"${apt[@]}" install --download-only --no-install-recommends libstdc++6 zlib1g linux-libc-dev
for package in "$state"/archives/*.deb; do dpkg-deb --extract "$package" "$root"; done
[ -e "$root/lib" ] || ln -s usr/lib "$root/lib"
rm -r "$state"
# The version of the Python in BIN, so that its bytecode fits.
version=$("$2/python" -c 'import sysconfig; print(sysconfig.get_python_version())')
CONDA_OVERRIDE_GLIBC=2.28 micromamba create --yes --quiet --channel conda-forge --platform linux-aarch64 --no-pyc \
  --prefix "$(realpath "$1")/python" "python=$version"
"$2/uv" pip install --quiet --python "$2/python" --python-platform aarch64-manylinux_2_28 --only-binary :all: \
  --target "$1/packages" --require-hashes --requirement requirements.txt --requirement requirements-media.txt
"$2/python" -m compileall -q "$1/python/lib/python$version" "$1/packages"
