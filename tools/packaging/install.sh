#!/bin/sh
# Installs or upgrades mesoraft under /usr/local. Keeps existing settings, and starts or restarts nothing.
set -eu
cd "$(dirname "$0")"
umask 022
# Fails, before anything is changed, if this host lacks a library.
bin/mesoraft --version
install -D -m 755 bin/mesoraft /usr/local/bin/mesoraft
find lib share -type f | while read -r file; do
    install -D -m 644 "$file" "/usr/local/$file"
done
for file in etc/mesoraft/*; do
    [ -e "/$file" ] || install -D -m 644 "$file" "/$file"
done
if command -v systemd-sysusers >/dev/null; then
    systemd-sysusers /usr/local/lib/sysusers.d/mesoraft.conf
fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
/usr/local/bin/mesoraft after-upgrade
