#!/bin/sh
# `make install`: installs this checkout with the locked versions below /opt, and links /usr/local/bin/atoll to it.
# Each state of the source gets a directory of its own, so a running service keeps its files.
set -eu
umask 022
link=/usr/local/bin/atoll clone=$PWD
sources="pyproject.toml README.md LICENSE requirements.txt requirements-media.txt deploy/launcher.sh atoll gossip peer ring tools tui"
fail() { echo "$1" >&2; exit 1; }

[ "$(id -u)" = 0 ] || fail "This needs root: sudo make install"
python=$(sh deploy/find-python.sh "$@")
base=$("$python" -c 'import sys; print(sys.base_prefix, *sys.version_info[:2])')

# pip builds in place, and would leave root's files in the checkout.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
# shellcheck disable=SC2086
tar -c --exclude=__pycache__ --mode=go+rX $sources | tar -x -C "$copy"
cd "$copy"
digest=$({ echo "$base"; find . -type f -exec sha256sum {} + | LC_ALL=C sort; } | sha256sum | cut -c1-8)
home=/opt/atoll-$(sed -n 's/^__version__ = "\(.*\)".*/\1/p' atoll/__init__.py)-$digest

is_intact() { [ -e "$home/.installed" ] && [ -x "$home/bin/atoll" ] && "$home/bin/python" -I -c 'import atoll, msgspec' 2>/dev/null; }
if ! is_intact; then
  echo "Installing into $home ..."
  "$python" -m venv --clear "$home"
  install() { "$home/bin/python" -m pip install --quiet --disable-pip-version-check "$@"; }
  install --require-hashes --requirement requirements.txt
  install --require-hashes --only-binary :all: --requirement requirements-media.txt 2>/dev/null ||
    echo "Atoll runs without previews of HEIC and videos: their decoders could not be installed."
  install --no-deps --no-build-isolation .
  mkdir "$home/libexec"
  mv "$home/bin/atoll" "$home/libexec"
  ln -s "$("$python" -c 'import os; print(os.__file__)')" "$home/.stdlib"
  sed "s|@HOME@|$home|" deploy/launcher.sh >"$home/bin/atoll"
  chmod +x "$home/bin/atoll"
  sync -f "$home"
fi
printf '%s\n' "$clone" >"$home/.installed"
mkdir -p "$(dirname $link)"
ln -sfn "$home/bin/atoll" $link

atoll=atoll disks=" /mnt/disk1 ..."
[ "$(command -v atoll)" = $link ] || { atoll=$link; echo "Your PATH does not lead to $link first; correct that."; }
[ ! -e /etc/atoll/atoll.toml ] || disks=
echo "Installed. Next: sudo $atoll setup$disks"
