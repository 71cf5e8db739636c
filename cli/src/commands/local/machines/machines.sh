#!/bin/sh
# The machines of `mesoraft local --kubernetes`: machines.sh STEP OWNER ARGUMENTS...; OWNER is the pid of `mesoraft local`.
#
# A machine is a set of namespaces, plugged into a switch that is one, too. The host gets one interface, with routes to the pods.
# Its sysctls and firewall stay as they are. No namespace has a name, so each vanishes with its last process.
set -eu
PATH=$PATH:/usr/sbin:/sbin
here=$(dirname "$0") step=$1 owner=$2
shift 2
net=10.213.0 pods=10.214 services=10.215.0.0/16 cgroups=/sys/fs/cgroup

# The control groups that machines go below: ours, or on version 2, where a group with processes cannot delegate, the root.
parents() {
  if [ -e $cgroups/cgroup.controllers ]; then echo $cgroups; return; fi
  while IFS=: read -r _ controllers path; do
    name=${controllers#name=}
    if [ -d "$cgroups/${name:-unified}$path" ]; then echo "$cgroups/${name:-unified}$path"; fi
  done </proc/self/cgroup
}

# routes COUNT OWN: commands for `ip -batch` that lead to the pods of all other machines.
routes() {
  for other in $(seq "$1"); do
    [ "$other" = "$2" ] || echo "route add $pods.$other.0/24 via $net.$((10 + other))"
  done
}

# archive NAME COMMAND: makes an image of the folder root, as `docker save` would.
archive() {
  tar -C root -cf layer.tar .
  printf '{"architecture":"%s","os":"linux","config":{"Cmd":%s,"Env":["PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin"]},
    "rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')" "$2" "$(sha256sum layer.tar | cut -d' ' -f1)" >config.json
  printf '[{"Config":"config.json","RepoTags":["%s"],"Layers":["layer.tar"]}]' "$1" >manifest.json
  tar -cf "${1%:*}.tar" --remove-files manifest.json config.json layer.tar
}

# The images that every machine has from the start.
images() {
  rm -rf "$here/images"
  mkdir -p "$here/images/root/bin"
  cd "$here/images"
  mkdir -m 1777 root/tmp
  cp "$(command -v busybox)" root/bin/busybox
  chroot root /bin/busybox --install -s /bin
  archive pause:local '["sleep","2147483647"]'
  archive busybox:local '["sh"]'
  rm -r root/bin
  for folder in bin sbin lib lib64; do ln -s usr/$folder root/$folder; done
  archive host:latest '["sh"]'
  rm -r root
}

# switch COUNT: runs in a new network namespace until its input is closed.
switch() {
  ip -batch - <<END
link set lo up
link add br0 type bridge
address add $net.2/24 dev br0
link set br0 address 02:00:0a:d5:01:02 up
link add host type veth peer name mesoraft0 netns $owner
link set host master br0 up
$(routes "$1" 0)
END
  nsenter --target "$owner" --net ip -batch - <<END
address add $net.1/24 dev mesoraft0
link set mesoraft0 up
$(routes "$1" 0)
END
  echo ready
  read -r _ || clean
}

# Removes the control groups of all machines, whose processes may take a moment to die.
clean() {
  for group in $(parents | sed "s|\$|/mesoraft-local-$owner-*|"); do
    tries=0
    until [ ! -d "$group" ] || problem=$(find "$group" -depth -type d -exec rmdir {} + 2>&1); do
      if [ $((tries += 1)) = 100 ]; then echo "$problem" >&2; exit 1; fi
      sleep 0.1
    done
  done
}

# machine SWITCH COUNT NUMBER AGENT...: runs in a new network namespace. Killing it is like cutting the power.
machine() {
  switch=$1 count=$2 number=$3
  shift 3
  for parent in $(parents); do
    group=$parent/mesoraft-local-$owner-$$
    mkdir "$group"
    if [ -e $cgroups/cgroup.controllers ]; then
      sed 's/[^ ][^ ]*/+&/g' $cgroups/cgroup.controllers >$cgroups/cgroup.subtree_control
    elif [ -e "$group/cpuset.cpus" ]; then
      for file in cpuset.cpus cpuset.mems; do cat "$parent/$file" >"$group/$file"; done
    fi
    echo $$ >"$group/cgroup.procs"
  done
  # There is no default route, and kube-proxy translates only addresses that have some route.
  ip -batch - <<END
link set lo up
link add eth0 address 02:00:0a:d5:00:$(printf %02x "$number") type veth peer name port$$ netns $switch
address add $net.$((10 + number))/24 dev eth0
link set eth0 up
route add $services dev eth0
$(routes "$count" "$number")
END
  nsenter --target "$switch" --net ip link set port$$ master br0 up
  echo 1 >/proc/sys/net/ipv4/ip_forward
  # Masters and agents look up the user of each client in these namespaces. The host's processes are hidden from a machine.
  ln -sfT /proc/$$/ns/net "$here/networks/machine-$number"
  exec 9<"/proc/$owner/ns/net"
  exec unshare --cgroup sh "$0" power_on "$owner" "$group" "$number" "$@"
}

# power_on GROUP NUMBER AGENT...: runs in a new namespace of control groups, whose root has to be left empty on version 2.
power_on() {
  if [ -e $cgroups/cgroup.controllers ]; then
    mkdir "$1/init"
    echo $$ >"$1/init/cgroup.procs"
  fi
  shift
  exec unshare --mount --uts --ipc --pid --fork --kill-child --mount-proc sh "$0" boot "$owner" "$@"
}

mounts() {
  mkdir -p "$disk/lib" "$disk/log"
  mount -t tmpfs tmpfs /run
  mkdir /run/networks
  ln -s /proc/1/fd/9 /run/networks/host
  mount --bind "$disk/lib" /var/lib
  mount --bind "$disk/log" /var/log
  # Mounted anew, a hierarchy has the machine's group as its root.
  hierarchies=$(grep -E "^[^ ]+ ${cgroups}[^ ]* cgroup2? " /proc/mounts)
  echo "$hierarchies" | while read -r _ point kind options _; do
    umount --lazy "$point"
    mount -t "$kind" -o "$(echo "$options" | sed 's/,release_agent=[^,]*//')" cgroup "$point"
  done
  # The kubelet would set these for the whole host. It finds them set, in files of its own.
  for setting in kernel/panic=10 kernel/panic_on_oops=1 vm/overcommit_memory=1 vm/panic_on_oom=0 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=/run/$(basename "${setting%=*}")
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
  mount --make-rshared /
}

settings() {
  for plugins in /opt/cni/bin /usr/libexec/cni /usr/lib/cni; do [ ! -x $plugins/bridge ] || break; done
  # A managed node installs its own plugins, which must not replace the host's.
  mkdir -p /run/cni.d /var/lib/cni-plugins
  for name in bridge host-local loopback portmap; do
    [ -e /var/lib/cni-plugins/$name ] || cp $plugins/$name /var/lib/cni-plugins
  done
  echo "nameserver $net.1" >/run/resolv.conf
  cat >/run/cni.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
   "ipam": {"type": "host-local", "dataDir": "/run/cni-addresses", "ranges": [[{"subnet": "$pods.$number.0/24"}]]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
  for registry in _default docker.io registry.k8s.io $net.1:5000; do
    mkdir -p /run/registries/$registry
    printf '[host."%s"]\n' http://$net.1:5000 >/run/registries/$registry/hosts.toml
  done
  cat >/run/containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
# Without CAP_SYS_RESOURCE, as in many containers, no pod would start.
restrict_oom_score_adj = true
sandbox_image = "docker.io/library/pause:local"
cni = {bin_dir = "/var/lib/cni-plugins", conf_dir = "/run/cni.d"}
registry = {config_path = "/run/registries"}
END
}

keep() {
  while :; do
    "$@" || echo "$1 exited with $?"
    sleep 1
  done
}

# boot NUMBER AGENT...: the first process of a machine.
boot() {
  number=$1 disk=$here/machine-$1
  shift
  # That pid means nothing here, and everything ends with this process anyway.
  unset MESORAFT_LOCAL_PID
  echo "agent-$number" >/proc/sys/kernel/hostname
  mounts
  settings
  for volume in 1 2 3 4; do mkdir -p /var/lib/volumes/$volume; done
  keep env HTTPS_PROXY=http://$net.1:4999 NO_PROXY=$net.1 containerd --config /run/containerd.toml >>/var/log/containerd.log 2>&1 &
  until [ -S /run/containerd/containerd.sock ]; do sleep 0.1; done
  for image in "$here"/images/*.tar "$here"/own-images/*.tar; do
    [ ! -e "$image" ] || ctr --connect-timeout 1m --namespace k8s.io images import "$image"
  done
  keep "$@"
}

"$step" "$@"
