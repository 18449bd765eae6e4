#!/usr/bin/env bash
# Installs the system packages that tests need. Idempotent; as root or with sudo.
# With the argument `containers`, also those with which test-outside builds and runs the image, and tries the alerts.
# With `ceph`, also the daemons of Ceph, which only tests start.
# With `guest`, also qemu.
# With `processors`, also qemu-user.
# With `windows`, also Wine.
set -euo pipefail
need=()
command -v strace >/dev/null || need+=(strace)
command -v curl >/dev/null || need+=(curl)
command -v cc >/dev/null || need+=(gcc libc6-dev)
command -v tmux >/dev/null || need+=(tmux)
command -v unzip >/dev/null || need+=(unzip)
command -v openssl >/dev/null || need+=(openssl)
command -v rsync >/dev/null || need+=(rsync)
command -v jq >/dev/null || need+=(jq)
PATH=$PATH:/usr/sbin command -v logrotate >/dev/null || need+=(logrotate)
command -v systemd-analyze >/dev/null || need+=(systemd)
command -v rclone >/dev/null || need+=(rclone)
command -v age >/dev/null || need+=(age)
command -v restic >/dev/null || need+=(restic)
command -v duplicity >/dev/null || need+=(duplicity)
/usr/bin/python3 -c "import boto3" 2>/dev/null || need+=(python3-boto3)  # for duplicity
command -v chromium-headless-shell >/dev/null || need+=(chromium-headless-shell fonts-noto-core)
command -v mkfs.ext4 >/dev/null || need+=(e2fsprogs)
PATH=$PATH:/usr/sbin command -v nginx >/dev/null || need+=(nginx-light)
PATH=$PATH:/usr/sbin command -v ip >/dev/null || need+=(iproute2)
PATH=$PATH:/usr/sbin command -v nft >/dev/null || need+=(nftables)
PATH=$PATH:/usr/sbin command -v mkfs.xfs >/dev/null || need+=(xfsprogs)
PATH=$PATH:/usr/sbin command -v mkfs.btrfs >/dev/null || need+=(btrfs-progs)
[ -e /usr/include/fuse3/fuse.h ] || need+=(libfuse3-dev)
command -v mergerfs >/dev/null || need+=(mergerfs)
command -v caddy >/dev/null || need+=(caddy)
if [ "${1:-}" = containers ]; then
  for one in podman runc catatonit netavark aardvark-dns iptables iproute2 mmdebstrap; do
    dpkg-query --show --showformat='${Status}' "$one" 2>/dev/null | grep -q "ok installed" || need+=("$one")
  done
  command -v promtool >/dev/null || need+=(prometheus)
fi
if [ "${1:-}" = guest ]; then
  command -v qemu-system-x86_64 >/dev/null || need+=(qemu-system-x86)
fi
bare=()  # without what they recommend, which for gvfs is much of a desktop
if [ "${1:-}" = processors ]; then  # what it recommends would register it with the kernel
  command -v qemu-aarch64 >/dev/null || bare+=(qemu-user)
fi
if [ "${1:-}" = ceph ]; then  # what they recommend includes the manager
  for one in radosgw ceph-mon ceph-osd; do command -v "$one" >/dev/null || bare+=("$one"); done
fi
[ "${1:-}" != windows ] || command -v wine >/dev/null || bare+=(wine wine64)
PATH=$PATH:/usr/sbin command -v apache2 >/dev/null || bare+=(apache2-bin)
PATH=$PATH:/usr/sbin command -v haproxy >/dev/null || bare+=(haproxy)
command -v spin >/dev/null || bare+=(spin)
command -v wg >/dev/null || bare+=(wireguard-tools)  # what it recommends is a kernel
command -v wireguard-go >/dev/null || bare+=(wireguard-go)
PATH=$PATH:/usr/sbin command -v ufw >/dev/null || bare+=(ufw)  # it stays disabled, except in namespaces of tests
command -v pebble >/dev/null || bare+=(pebble)
command -v lego >/dev/null || bare+=(lego)
command -v litmus >/dev/null || bare+=(litmus)
PATH=$PATH:/usr/sbin command -v mount.davfs >/dev/null || bare+=(davfs2)
[ -e /usr/libexec/gvfsd-dav ] || bare+=(gvfs-backends)
command -v gio >/dev/null || bare+=(libglib2.0-bin)
command -v dbus-daemon >/dev/null || bare+=(dbus)
[ $((${#need[@]} + ${#bare[@]})) -eq 0 ] && exit 0
sudo=()
[ "$(id -u)" -eq 0 ] || sudo=(sudo)
"${sudo[@]}" apt-get update -qq
install=("${sudo[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq)
"${install[@]}" "${need[@]}"
"${install[@]}" --no-install-recommends "${bare[@]}"
