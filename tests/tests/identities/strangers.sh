# shellcheck shell=bash
# Clients without an identity at each port of an installed server, in the vocabulary of tests/src/site.sh.
umask 000
mkdir -p 1/etc/mesoraft
printf '%s\n' 'admin old' '#former commented' >passwords
echo "MESOS_CREDENTIALS=$PWD/passwords" >1/etc/mesoraft/master
on 1 init --kubernetes --agent=false
on 2 join "$(token agent)"
token viewer vera --dir=vera
age
start_task
own=$(identity 1 operator)
admin=$(login "$own")
json=Content-Type:application/json

# The Raft port needs a certificate of its own authority.
fails_with . https 1:5150/ --insecure
fails_with 'certificate|ca' mesoraft members list --raft_cert_file=vera/cert.pem --raft_key_file=vera/key.pem

for path in 1:5050/{state,raft/snapshot,api/v1,api/v1/scheduler} 2:5051/state; do
  test "$(code "$path")" = 401
  test "$(code "$path" -u '#former:commented')" = 401
done
test "$(code 2:5051/api/v1 -d '{}')" = 401
test "$(curl -s --noproxy '*' -o /dev/null -w '%{http_code}' "$NET.1:5050/state")" = 426
fails_with 403 as vera quota set web --limit=cpus:1

# An old password with the name of an identity has none of its rights, at any of the ports.
echo admin old >old
fails_with 'may do everything' mesoraft tokens create master --credential=old
fails_with 403 mesoraft snapshot save stolen --credential=old
fails_with 'Not authorized' mesoraft run --credential=old -- true
grant=$(https 1:5050/enrollment -u admin:old -d "{\"grant\":\"$NET.2:5051\"}" | tr -d '"')
test "$(code 2:5051/metrics/snapshot -H "Authorization: Bearer $grant")" = 403
eventually mesoraft kubernetes list
fails_with 'do not grant' mesoraft kubernetes create stolen --credential=old
echo nobody wrong >wrong
fails_with '401|credential' mesoraft kubernetes create stolen --credential=wrong

# A message counts only from the process that has authenticated.
leader=$(mesoraft api /state | grep -oP '"leader": ?"\K[^"]+')
agent=$(agent_id 2)
https '2:5051/slave(1)/mesos.internal.ShutdownMessage' -H "Libprocess-From: $leader" -d ''
eventually 'grep "rejected a message.*ShutdownMessage" 2/var/log/mesoraft-agent.log'
python3 -c 'import sys; i = sys.argv[1].encode(); sys.stdout.buffer.write(bytes([10, len(i) + 2, 10, len(i)]) + i)' "$agent" |
  https "1:5050/${leader%@*}/mesos.internal.UnregisterSlaveMessage" -H "Libprocess-From: slave(1)@$NET.2:5051" --data-binary @-
eventually 'grep "UnregisterSlaveMessage" 1/var/log/mesoraft-master.log'

test "$(code 1:5050/api/v1 -u "$admin" -H $json -H Origin:https://page.test -d '{"type": "GET_HEALTH"}')" = 403
test "$(code 1:5050/api/v1 -u "$admin" -H $json -H Content-Length:9000000000 -d '{}')" = 413

# Not even an operator's session changes the leader's znode.
python3 - "$NET.1" "$own" <<'END'
import socket, ssl, struct, sys
host, own = sys.argv[1:]
context = ssl.create_default_context(cafile=f"{own}/ca.pem")
context.load_cert_chain(f"{own}/cert.pem", f"{own}/key.pem")
stream = context.wrap_socket(socket.create_connection((host, 2281)), server_hostname=host).makefile("rwb")
def text(data): return struct.pack(">i", len(data)) + data
def exchange(request):
    stream.write(text(request)); stream.flush()
    return stream.read(struct.unpack(">i", stream.read(4))[0])
def call(kind, path, rest): return exchange(struct.pack(">ii", 1, kind) + text(path) + rest)
exchange(struct.pack(">iqiq", 0, 0, 30000, 0) + text(bytes(16)))
leader = b"/mesos/" + call(8, b"/mesos", b"\0")[24:]
anyone = struct.pack(">ii", 1, 31) + text(b"world") + text(b"anyone")
changes = [(2, leader, b"\xff" * 4), (1, b"/mesos/json.info_0000000000", text(b"") + anyone + bytes(4))]
assert b"json.info_" in leader and [call(*it)[12:16] for it in changes] == [struct.pack(">i", -102)] * 2
END

# A task's command is only text, and its links lead nowhere.
mesoraft run --name=linker -- "ln -s $PWD/1/etc/mesoraft/secrets.key key # FORGED"$'\e[2J'
mesoraft tasks show linker >printed
grep FORGED printed
absent $'\e[2J' printed
link=$(find "$PWD/2/var/lib/mesoraft-agent" -type l -name key)
grant=$(https 1:5050/enrollment -u "$admin" -d "{\"grant\":\"$NET.2:5051\"}" | tr -d '"')
download() { code 2:5051/files/download -G --data-urlencode "path=$1" -H "Authorization: Bearer $grant"; }
test "$(download "${link%key}stdout")" = 200
test "$(download "$link")" != 200

private=(1/etc/mesoraft/{identity/*,secrets.key,manager.key} 1/var/{lib,backups}/mesoraft 2/var/lib/mesoraft-agent/meta)
test -z "$(find "${private[@]}" -maxdepth 0 -perm /077)"
test "$(agent_id 2)" = "$agent"
finish_task
