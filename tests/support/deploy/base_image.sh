#!/usr/bin/env bash
# base_image.sh FOLDER PYTHON VERSION...: makes `base.tar` and `wheels` there. PYTHON has the tools of the tests.
# The image is this machine's Debian with its Python, and conda-forge's VERSIONs in /opt. The last of them is on the PATH,
# as docs/operate.md advises.
set -euo pipefail
folder=$(realpath "$1") python=$2
shift 2
download() { "$python" -m pip --python "$1" download --quiet --require-hashes --requirement "$2" --dest "$folder/wheels"; }

for version; do
  micromamba create --yes --quiet --channel conda-forge --always-copy \
    --prefix "$folder/opt/python$version" --relocate-prefix "/opt/python$version" "python=$version"
  download "$folder/opt/python$version/bin/python" requirements.txt
done

# Without the history, the tests of the last release are skipped.
commit=$("$python" -c 'from tests.support.released.earlier import COMMIT; print(COMMIT)')
if git show "$commit:requirements.txt" >"$folder/released.txt"; then
  for version; do download "$folder/opt/python$version/bin/python" "$folder/released.txt"; done
fi

. /etc/os-release
mmdebstrap --quiet --variant=essential --include=make,passwd,procps,sudo,systemd,python3-venv \
  --customize-hook="ln -s /opt/python$version/bin/python$version \"\$1/usr/local/bin/\"" "$VERSION_CODENAME" "$folder/base.tar"
cd "$folder"
tar --append --file base.tar --mode=go+rX ./opt/*
rm -r opt
