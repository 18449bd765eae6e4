#!/bin/sh
# find-python.sh NAME_OR_PATH...: prints the first of these Pythons that a service can use.
set -eu
# The real path, and not a link such as python3, which the next release of the distribution points to another version.
probe='import compression.zstd, ensurepip, os, sqlite3, ssl, sys, sysconfig
if sys.version_info < (3, 14) or sysconfig.get_config_var("Py_GIL_DISABLED"): sys.exit(1)
print(os.path.realpath(sys._base_executable))'
hidden=

try() {
  real=$("$1" -I -c "$probe" 2>/dev/null) || return 0
  case $real in
    /root/* | /home/*) hidden=$real ;;
    *) echo "$real"; exit 0 ;;
  esac
}

# All of PATH is searched, because pyenv and uv put Pythons of a home directory first.
IFS=:
for name; do
  case $name in
    */*) try "$name" ;;
    *) for folder in $PATH; do try "$folder/$name"; done ;;
  esac
done

[ -z "$hidden" ] || echo "A service cannot use $hidden, because it is in a home directory." >&2
cat >&2 <<END
Atoll needs Python 3.14 or newer, with venv, outside home directories. It must have been built with sqlite3, ssl and zstd.
If your distribution has it, install that; Debian and Ubuntu have venv in the package python3-venv.
Otherwise, as on Debian 12, install conda-forge's Python with micromamba:
  sudo micromamba create --yes --channel conda-forge --prefix /opt/python3.15 python=3.15
  sudo ln -s /opt/python3.15/bin/python3.15 /usr/local/bin/
Then run \`sudo make install\` again. docs/operate.md says more, under "Python".
END
exit 1
