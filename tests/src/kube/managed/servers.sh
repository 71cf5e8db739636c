# shellcheck shell=bash
# The vocabulary of scripts on installed servers, which have no systemd.

# systemctl start|stop|restart mesoraft-SERVICE
systemctl() {
  local service=${2#mesoraft-} pid_file=/run/$2.pid
  if [ "$1" != start ] && [ -e "$pid_file" ]; then
    kill "$(cat "$pid_file")"
    while grep -qs '^State:.[^Z]' "/proc/$(cat "$pid_file")/status"; do sleep 0.1; done
    rm "$pid_file"
  fi
  if [ "$1" != stop ]; then
    # shellcheck disable=SC1090,SC2086
    (set -a; . "/etc/mesoraft/$service"; cd /; exec mesoraft ${service/-/ }) >>"/var/log/$2.log" 2>&1 </dev/null &
    echo $! >"$pid_file"
  fi
}

start_installed_services() {
  for service in master agent kubernetes-manager; do
    if [ -d /etc/mesoraft/identity/$service ]; then systemctl start mesoraft-$service; fi
  done
}

# install_package BINARY MIRROR: on an empty server. Its modprobe leaves the shared kernel alone.
install_package() {
  ln -s "$1" /usr/local/bin/mesoraft
  ln -sf /bin/true /usr/local/bin/modprobe
  mkdir -p /etc/mesoraft
  echo "MESOS_MIRROR=$2" >/etc/mesoraft/kubernetes-manager
  echo "MESOS_RESOURCES='cpus:4;mem:10240;disk:30000'" >/etc/mesoraft/agent
}

# bridge_pods NUMBER: a pod network that needs no image, and does not leave the server.
bridge_pods() {
  mkdir -p /etc/cni/net.d
  cat >/etc/cni/net.d/test.conflist <<END
{"cniVersion": "0.4.0", "name": "test", "plugins": [
  {"type": "bridge", "isGateway": true, "ipam": {"type": "host-local", "subnet": "10.214.$1.0/24"}}]}
END
}
