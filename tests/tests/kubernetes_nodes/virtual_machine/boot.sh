# Runs at the end of the virtual machine's boot, from its second disk. It takes the place of machine 1 of `mesoraft local`.
set -eu
ip address add 10.213.0.11/24 dev eth0
ip link set eth0 up
ip route add 10.215.0.0/16 dev eth0
echo 1 >/proc/sys/net/ipv4/ip_forward
modprobe -a overlay br_netfilter

mkdir -p /etc/systemd/resolved.conf.d /etc/cni/net.d /opt/cni /etc/mesoraft
printf '[Resolve]\nDNS=10.213.0.2\nLLMNR=no\nMulticastDNS=no\n' >/etc/systemd/resolved.conf.d/test.conf
ln -s /usr/lib/cni /opt/cni/bin
cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
  "hairpinMode": true, "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.214.1.0/24"}]]}}]}
END

ln -s /mnt/mesoraft /usr/bin/mesoraft
for name in kubelet kube-proxy; do ln -s /mnt/kube /usr/bin/$name; done
cp /mnt/mesoraft-agent.service /etc/systemd/system
cat /mnt/agent - >/etc/mesoraft/agent <<END
MESOS_MASTER=10.213.0.1:5050,10.213.0.1:5051,10.213.0.1:5052
MESOS_IP=10.213.0.11
MESOS_INSECURE=true
MESOS_HOSTNAME=agent-1
MESOS_RESOURCES=cpus:2;mem:2048
END

# The test's shell. Only its own network namespaces can reach this machine.
busybox nc -ll -p 2323 -e /bin/sh &
