#!/usr/bin/env bash
# windows.sh DIR UV: installs conda-forge's Python for Windows and the locked wheels into DIR.
set -euo pipefail
version=3.14
CONDA_OVERRIDE_WIN=10 micromamba create --yes --quiet --channel conda-forge --platform win-64 \
  --prefix "$PWD/$1/python" python=$version
rm "$1/python/DLLs/_wmi.pyd"  # it calls a function that Wine 8 lacks; `platform` does without it
rm -rf "$1/python/lib"  # pip, in the layout of Linux; Wine would confuse it with Lib
"$2" pip install --quiet --python "$(dirname "$2")/python" --python-platform windows --python-version $version \
  --only-binary :all: --require-hashes --requirement requirements.txt --target "$1/python/Lib/site-packages"
# Wheels written in Rust take random bytes from a library that Wine 8 lacks. This one forwards to RtlGenRandom.
printf 'EXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$1/random.def"
as -o "$1/empty.o" /dev/null
objcopy --output-target pe-x86-64 "$1/empty.o"
ld -m i386pep --shared --entry 0 -o "$1/python/bcryptprimitives.dll" "$1/empty.o" "$1/random.def"
