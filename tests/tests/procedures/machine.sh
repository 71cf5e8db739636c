# shellcheck shell=bash
# Turns new network, mount and UTS namespaces into a machine with the package installed, and keeps them until its input ends.
# $1: the directory of its disk; $2: its name; $3: the binary; $4: the checkout.
set -eu
disk=$1 name=$2 binary=$3 packaging=$4/tools/packaging
cd "$disk/.."

mkdir -p "$disk"/{etc/mesoraft,etc/systemd/system,home,var/{backups,lib,log}}
for file in alternatives ld.so.cache nsswitch.conf protocols services; do
  if [ -e "/etc/$file" ]; then cp -a "/etc/$file" "$disk/etc/"; fi
done
printf '%s\n' root:x:0:0::/root:/bin/sh mesoraft:x:990:990::/:/bin/false nobody:x:65534:65534::/:/bin/false >"$disk/etc/passwd"
printf '%s\n' root:x:0: mesoraft:x:990: nogroup:x:65534: >"$disk/etc/group"
tr -d - </proc/sys/kernel/random/uuid >"$disk/etc/machine-id"
cat /proc/sys/kernel/random/uuid >"$disk/boot_id"
cp "$packaging"/etc/* "$disk/etc/mesoraft/"
echo multi on >"$disk/etc/host.conf"
touch "$disk/etc/hosts"

mount -t tmpfs -o mode=755 run /run
mkdir -p /run/{bin,systemd/system,units}
cp "$packaging"/systemd/*.service /run/systemd/system/
install "$4/tests/tests/procedures/systemd.py" /run/bin/systemctl
ln -s systemctl /run/bin/systemd-run
ln -s "$PWD/logs/$name" /run/journal
touch /run/bin/mesoraft
mount --bind "$binary" /run/bin/mesoraft
for directory in etc var/backups var/lib var/log; do mount --bind "$disk/$directory" "/$directory"; done
mount --bind hosts /etc/hosts
mount --bind "$disk/boot_id" /proc/sys/kernel/random/boot_id
if [ -d /sys/class/dmi ]; then mount -t tmpfs dmi /sys/class/dmi; fi
echo "$name" >/proc/sys/kernel/hostname
ip link set lo up
echo ready

# Only this machine's processes are in its network namespace.
power_off() {
  local process found=1
  while [ "$found" ]; do
    found=
    for process in /proc/[0-9]*; do
      if [ "$process" != /proc/$$ ] && [ "$process/ns/net" -ef /proc/$$/ns/net ]; then
        kill -KILL "${process#/proc/}" 2>/dev/null || true
        found=1
      fi
    done
  done
}

# Each line is a power failure. The input also ends if the test is killed.
while read -r _; do
  power_off
  cat /proc/sys/kernel/random/uuid >"$disk/boot_id"
  echo off
done
power_off
