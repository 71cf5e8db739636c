# Gives a server what a real one has: the internet's downloads and images, kubectl and Helm, and a kernel of its own.

systemctl set-environment MESOS_MIRROR=/opt/kube/mirror 'MESOS_RESOURCES=cpus:4;mem:8192;disk:20000'
ln -s /opt/kube/kube /usr/local/bin/kubectl
ln -s /opt/kube/helm /usr/local/bin/helm
# Nothing has this address.
ip route add default via 10.0.0.254
echo nameserver 10.0.0.1 >/etc/resolv.conf

# As the `server`, the test's registry replaces the public ones; a `host` would fall back to them.
for registry in _default docker.io registry.k8s.io ghcr.io; do
  mkdir -p /etc/containerd/certs.d/$registry
  printf 'server = "%s"\n[host."%s"]\n' http://10.0.0.1:5000{,} >/etc/containerd/certs.d/$registry/hosts.toml
done
sed -i '/grpc.v1.cri"]/a restrict_oom_score_adj = true\nsandbox_image = "pause:1"\nregistry = {config_path = "/etc/containerd/certs.d"}' \
  /etc/containerd/config.toml

# Each is the server's own subtree, which systemd-nspawn mounts read-only.
for hierarchy in $(findmnt -nlt cgroup -o TARGET); do mount -o remount,bind,rw "$hierarchy"; done
# The kubelet and kube-proxy would set these for the whole host. They get files instead.
for setting in kernel/panic kernel/panic_on_oops vm/overcommit_memory vm/panic_on_oom kernel/keys/root_maxkeys \
  kernel/keys/root_maxbytes net/netfilter/nf_conntrack_max; do
  cat /proc/sys/$setting >/run/${setting##*/}
  mount --bind /run/${setting##*/} /proc/sys/$setting
done
test "$(stat -fc %T /sys)" = tmpfs
mount -o remount,bind,rw /sys
mkdir -p /sys/module/nf_conntrack/parameters
echo 65536 >/sys/module/nf_conntrack/parameters/hashsize
ln -sf null /dev/kmsg
systemctl restart containerd
