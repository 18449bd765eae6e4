#!/bin/sh
# The command `atoll` of `make install`. It is a shell script, so that it can still speak when its Python is gone.
home=@HOME@
# A Python that is not the distribution's would miss the certificate authorities that were added to the system.
[ ! -d /etc/ssl/certs ] || export SSL_CERT_DIR="${SSL_CERT_DIR:-/etc/ssl/certs}"

if [ -x "$home/bin/python" ] && [ -e "$home/.stdlib" ]; then
  # Starting Python twice would slow down every command, so only the service does.
  [ "${1:-}" != serve ] || "$home/bin/python" -P -c 'import compression.zstd, ctypes, sqlite3, ssl, zlib, msgspec'
  tried=$?
  [ $tried != 0 ] || exec "$home/libexec/atoll" "$@"
  # A trial that was killed, as for lack of memory, proves nothing; so systemd must try again.
  case $tried in 137 | 143) exit 1 ;; esac
fi
cat >&2 <<END
atoll: the Python that Atoll was installed with is gone or broken, as after an upgrade of the system. Your data is not affected.
To repair that, run these in a clone of Atoll (it was installed from $(cat "$home/.installed")):
  sudo make install
  sudo atoll setup
END
# After 2, systemd does not try again.
[ "${1:-}" != serve ] || exit 2
exit 1
