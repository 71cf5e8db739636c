# Replaces functions of the script of `mesoraft local`, so that a machine has only containerd with its default paths.

routes() { :; }

lease_address() {
  ip address flush dev eth0
  ip link set eth0 address "02:00:0a:d5:00:$(printf %02x $((${1##*.} - 10)))"
  ip address add "$1/24" dev eth0
}

settings() {
  for folder in etc opt usr/local/bin var/backups; do
    mkdir -p "$disk/$folder" "$disk/$folder.work"
    mount -t overlay -o "lowerdir=/$folder,upperdir=$disk/$folder,workdir=$disk/$folder.work,index=off" overlay /$folder
  done
  if [ ! -e /etc/containerd/certs.d/$net.1:5000 ]; then first_boot; fi
  mount -t tmpfs tmpfs /usr/lib/cni
  cat /proc/sys/kernel/random/uuid >/run/boot_id
  mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
  ln -s /etc/containerd/config.toml /run/containerd.toml
  echo 0 >/proc/sys/net/ipv4/ip_forward
  ip route delete $services
  if [ -n "${MACHINE_IP:-}" ]; then lease_address "$MACHINE_IP"; fi
  # The test's own network, which leads nowhere.
  ip route add default via $net.1
}

first_boot() {
  rm -rf /etc/cni /opt/cni /etc/resolv.conf
  echo "nameserver $net.1" >/etc/resolv.conf
  # As the `server`, the test's registry replaces the public ones; a `host` would fall back to them.
  for registry in _default docker.io registry.k8s.io ghcr.io quay.io $net.1:5000; do
    mkdir -p /etc/containerd/certs.d/$registry
    printf 'server = "%s"\n[host."%s"]\n' http://$net.1:5000 http://$net.1:5000 >/etc/containerd/certs.d/$registry/hosts.toml
  done
  cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
restrict_oom_score_adj = true
sandbox_image = "docker.io/library/pause:local"
cni = {bin_dir = "/opt/cni/bin", conf_dir = "/etc/cni/net.d"}
registry = {config_path = "/etc/containerd/certs.d"}
END
}
