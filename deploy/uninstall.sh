#!/bin/sh
# `make uninstall`: stops the service, and removes what `make install` has installed and the unit that setup has written.
# It keeps data, keys and options, and lists them. It needs no Python, which may be gone.
set -eu
link=/usr/local/bin/atoll etc=/etc/atoll
unit=/usr/local/lib/systemd/system/atoll.service drop_in=/etc/systemd/system/atoll.service.d/setup.conf
fail() { echo "$1" >&2; exit 1; }
has_systemd() { [ -d /run/systemd/system ]; }
remove() { if [ -e "$1" ] || [ -L "$1" ]; then rm -rf --one-file-system "$1"; echo "Removed $1"; fi; }

[ "$(id -u)" = 0 ] || fail "This needs root: sudo make uninstall"
exec 9>/run/atoll-setup.lock
flock --nonblock 9 || fail "\`atoll setup\` is running on this machine; wait for its end."

if has_systemd && [ -n "$(systemctl show --value --property=FragmentPath atoll)" ]; then
  systemctl stop atoll
  systemctl --quiet disable atoll
  systemctl reset-failed atoll 2>/dev/null || true
  echo "Stopped and disabled the service."
fi
remove $drop_in
remove $unit
rmdir "${drop_in%/*}" 2>/dev/null || true
! has_systemd || systemctl daemon-reload

digit='[0-9a-f]'
homes="/opt/atoll-[0-9]*-$digit$digit$digit$digit$digit$digit$digit$digit"
# shellcheck disable=SC2254
case $(readlink $link) in $homes/bin/atoll) remove $link ;; esac
for home in $homes; do
  [ ! -e "$home/pyvenv.cfg" ] || remove "$home"
done

# Setup refuses quotes in the paths of disks and backups, so they can be cut out of JSON and TOML without a parser.
paths() { grep -o "[\"']/[^\"']*" | cut -c2-; }
paths_of() { grep -soE "\"$1\": *(\"[^\"]*\"|\[(\"[^\"]*\",?)*\])" "$2" | paths; }
existing() { while IFS= read -r path; do [ ! -e "$path" ] || echo "$path"; done; }
these() { printf '%s\n' "$@" | existing; }
as() { sed "s/^/$1	/"; }
# A command in the options may contain a secret, so it is not listed.
kept=$({
  paths_of path /var/lib/atoll/disks.json | as "data"
  paths_of folders $etc/setup.json | as "backup"
  paths_of kits $etc/setup.json | existing | as "recovery kit"
  these $etc | as "keys and options"
  these ~root/.config/atoll | as "root's access key"
  grep -Esv '^ *#|(command|hook) *=' $etc/atoll.toml | paths | grep -v "^$etc/" | as "in atoll.toml"
  these /var/lib/atoll | as "list of disks"
  these /var/log/atoll | as "logs"
  these /usr/local/share/atoll | as "CA certificates"
  these $link /opt/atoll /opt/atoll-* /etc/systemd/system/atoll.service* /etc/cron.*/atoll* \
    /etc/systemd/system/atoll-* /usr/local/sbin/atoll-* | as "made by hand"
  id -un atoll 2>/dev/null | as "system user"
} | awk -F '\t' '!listed[$2]++ { printf "  %-19s%s\n", $1, $2 }')

echo "Atoll is uninstalled."
[ -z "$kept" ] || printf 'These are kept:\n%s\n' "$kept"
[ ! -e $etc/atoll.toml ] || cat <<END
Without $etc or the recovery kit, encrypted data cannot be read. To serve it again: sudo make install && sudo atoll setup
If the cluster has other machines, they now miss this one: run \`sudo atoll status\` there.
END
