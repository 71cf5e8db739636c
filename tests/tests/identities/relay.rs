//! `join --relay`. The test's connections come from 127.0.0.1, which is the relay's host; `--interface` makes another one.

use anyhow::Result;
use cluster_tests::site::Site;

const HELPERS: &str = r#"
    relay=$NET.2
    # plain PATH OPTION...
    plain() { curl -sS --noproxy '*' --max-time 60 -o response -w '%{http_code}' "http://$relay:5050$1" "${@:2}"; }
    redirect() { plain /redirect -w '%{redirect_url}' "$@"; }
    # store PORT SOURCE [TTL]: prints the code of the creation of the node /PORT or /ttl, or `closed`.
    store() { python3 - $relay "$@" <<'END'
import socket, struct, sys
host, port, source, *ttl = sys.argv[1:]
connection = socket.create_connection((host, int(port)), 60, (source, 0))
def text(data): return struct.pack(">i", len(data)) + data
def exchange(request):
    connection.sendall(text(request))
    return connection.recv(struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))[0], socket.MSG_WAITALL)
try:
    exchange(struct.pack(">iqiq", 0, 0, 10000, 0) + text(bytes(16)))
    acl = struct.pack(">ii", 1, 31) + text(b"world") + text(b"anyone")
    call, name, mode = (21, "ttl", struct.pack(">iq", 5, int(*ttl))) if ttl else (1, port, bytes(4))
    reply = exchange(struct.pack(">ii", 1, call) + text(f"/{name}".encode()) + text(b"state") + acl + mode)
    print(struct.unpack_from(">iqi", reply)[2])
except (ConnectionError, struct.error):
    print("closed")
END
    }
    serves_only_its_host() {
      for port in 2181 2182; do
        eventually "store $port 127.0.0.1 | grep -x 0"
        test $(store $port $NET.9) = closed
        test $(mesoraft zk get /$port) = state
      done
      test $(plain /version) = 200
      test $(plain /version --interface $NET.9) = 426
      eventually mesoraft status
    }"#;

#[test]
pub(crate) fn a_relay_serves_plain_text_and_the_store_only_to_its_host() -> Result<()> {
    let script = r#"
        on 1 init --agent=false; age
        cp 1/etc/mesoraft/master.installed voter
        fails_with '--relay is for a master' on 2 join --relay $(token agent)
        token master > token
        mkdir -p 2/etc/mesoraft
        echo MESOS_ZK_SWEEP_INTERVAL=1secs > 2/etc/mesoraft/master
        on 2 join --relay --token_file=token | grep -F "zk://$relay:2182/mesos"
        test ! -e $(identity 2 agent)
        mesoraft members list | grep "$relay:5150 *learner"
        serves_only_its_host
        cmp voter 1/etc/mesoraft/master.installed

        # The leader has no store.
        mesoraft zk sessions
        test $(store 2181 127.0.0.1 1) = 0
        eventually 'mesoraft zk ls / > nodes && absent ttl nodes'
        mesoraft master --ip=$NET.8 --initial_cluster=1=$NET.8:5150 --work_dir=$PWD/8 --zk_port=2183 --zk_store 2>ensemble.log &
        eventually "relay=$NET.8 store 2183 127.0.0.1 | grep -x 0"
        mesoraft zk import zk://$NET.8:2183/2183
        test $(mesoraft zk get /2183) = state

        test $(plain /state) = 401
        test $(redirect) = http://$relay:5050/
        test $(redirect -H User-Agent:) = http://$NET.1:5050/

        started=$(pid 2 master)
        on 2 join --relay --token_file=token
        on 2 join
        test $(pid 2 master) = $started

        mesoraft leave --root=2 --yes
        ! grep -E '^MESOS_(RELAY|FOLLOWER|LEARNER)' 2/etc/mesoraft/master{,.installed} || false
        eventually mesoraft status

        # The settings of `--kubernetes`.
        printf 'MESOS_ZK_%s\n' PORT=2181 STORE=true TLS_PORT=2281 TLS_ONLY=true REQUIRE_CLIENT_CERT=true >> 1/etc/mesoraft/master
        stop 1 master; start 1 master
        relay=$NET.3
        on 3 join --relay --token_file=token
        eventually "store 2182 127.0.0.1 | grep -x -- -110"
        test $(store 2181 $NET.9) = closed
        eventually mesoraft status

        # A voter stays one, and keeps its read-only port.
        relay=$NET.1
        on 1 join --relay
        eventually "store 2181 127.0.0.1 | grep -x -- -110"
        for port in 2181 2182; do eventually "store $port $NET.9 | grep -x -- -102"; done
        absent MESOS_LEARNER 1/etc/mesoraft/master{,.installed}
        eventually mesoraft status"#;
    Site::new()?.run(&[HELPERS, script].join("\n")).map(drop)
}

#[test]
pub(crate) fn a_lent_identity_serves_only_local_schedulers_and_ends_with_the_relay() -> Result<()> {
    let script = r#"
        subscribe() {
          local call='{"type": "SUBSCRIBE", "subscribe": {"framework_info": {"name": "f", "user": "nobody", "role": "web"}}}'
          curl -sSN --noproxy '*' -H Content-Type:application/json -d "$call" http://$relay:5050/api/v1/scheduler
        }
        on 1 init --agent=false; age
        token master > token
        fails_with admin on 2 join --relay --lend=admin --token_file=token
        on 2 join --relay --lend=toil --roles=web --token_file=token
        mesoraft zk ls /
        (subscribe || true; touch ended) > events &
        eventually grep SUBSCRIBED events
        test $(plain /state) = 200
        grep -F '"principal":"toil"' response

        test $(code 2:5050/state --interface $NET.9) = 401
        for header in X-Forwarded-For:10.0.0.9 Origin:http://page.test User-Agent:Mozilla/5.0 Authorization:x; do
          test $(plain /state -H $header) = 401
        done
        test $(plain /api/v1 -H Content-Type:application/json -d '{"type": "GET_HEALTH"}') = 401
        test $(plain /) = 401
        test $(plain /flags) = 403

        started=$(pid 2 master)
        on 2 join --relay --lend=toil --roles=web,batch
        mesoraft identities list | grep 'toil .*roles=batch,web'
        on 2 join
        mesoraft identities rotate
        test $(pid 2 master) = $started
        test ! -e ended

        mesoraft identities revoke toil
        eventually test -e ended
        test $(plain /state) = 401
        on 2 join --relay --lend=toil
        test $(plain /state) = 200
        on 2 join --relay --lend=other
        mesoraft identities list | grep toil | absent joined -
        on 2 join --relay --lend=
        test $(plain /state) = 401
        on 2 join --relay --lend=last
        mesoraft leave --root=2 --yes
        mesoraft identities list | grep framework | absent joined -"#;
    Site::new()?.run(&[HELPERS, script].join("\n")).map(drop)
}
