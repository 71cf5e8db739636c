//! `init --import` and `migration finish` where the operator does not follow the page.

use anyhow::Result;

use super::run;

#[test]
fn late_agents_are_awaited_and_a_forced_finish_locks_out_the_rest_for_good() -> Result<()> {
    run(&[r#"
        mesoraft master --ip=$NET.9 --initial_cluster=1=$NET.9:5150 --work_dir=old >old.log 2>&1 & old=$!
        agent() { mesoraft agent --ip=$NET.$1 --hostname=agent$1 --work_dir=agent$1 "${@:2}" >>agent$1.log 2>&1 & agents+=" $!"; }
        for n in 4 5; do agent $n --master=$NET.9:5050; done
        eventually "mesoraft import --from=$NET.9:5050 --to=state.json | grep '2 agents'"
        kill -9 $old $agents

        sed 's/authenticate_http_readonly/other/' state.json > earlier.json
        fails_with 'does not say what the former masters require' on 1 init --import=earlier.json
        fails_with 'no such file' on 1 init --import=missing.json
        mkdir -p 1/etc/mesoraft; echo MESOS_AGENT_REREGISTER_TIMEOUT=1secs > 1/etc/mesoraft/master
        fails_with . mesoraft init --import=state.json --root=1 --ip=$NET.1 --timeout=1ms
        fails_with 'was interrupted here' on 1 init
        on 1 init --import=state.json
        test ! -e $(identity 1 agent)
        mkdir -p 3/etc/mesoraft; printf 'MESOS_%s\n' FOLLOWER_MODE=proxy LEARNER=true > 3/etc/mesoraft/master
        on 3 join --agent=false $(token master)
        plain() { curl -s --noproxy '*' -o /dev/null -w '%{http_code}' "$NET.$1" "${@:2}"; }
        eventually 'plain 3:5050/state | grep 200'
        test $(plain 3:5050/api/v1/scheduler -d {}) = 307
        on 1 init --agent=true
        eventually "mesoraft status 2>&1 | grep \"can read the cluster's keys\""

        # One has neither TLS nor a password, the other and the scheduler only lack the password.
        agent 4 --master=$NET.1:5050
        eventually has_agents 2
        mesoraft join --dir=identity5 --ip=$NET.5 $(token agent)
        (https 1:5050/api/v1/scheduler -N -H 'Content-Type: application/json' -o events \
          -d '{"type": "SUBSCRIBE", "subscribe": {"framework_info": {"name": "anonymous", "user": "nobody"}}}' || true
          touch ended) &
        eventually 'grep SUBSCRIBED events'
        fails_with '"agent5" .* is not connected' mesoraft migration finish --dry_run
        agent 5 --master=$NET.1:5050 --ssl_ca_file=identity5/ca.pem --ssl_cert_file=identity5/cert.pem \
          --ssl_key_file=identity5/key.pem --ssl_verify_server_cert=false
        eventually has_agents 3
        fails_with '"agent5" at [0-9.:]* does not authenticate' mesoraft migration finish
        test ! -e ended

        mesoraft migration finish --force | grep '"anonymous" .* does not authenticate'
        eventually 'has_agents 1 && test -e ended'
        on 1 init --import=state.json
        stop 1 master; start 1 master
        eventually has_agents 1
        test $(code 1:5050/state) = 401
        test $(plain 1:5050/health) = 426

        on 2 init --agent=false
        fails_with 'did not begin with these files' on 2 init --import=state.json"#])
}

#[test]
fn the_new_masters_refuse_whatever_the_former_ones_did() -> Result<()> {
    run(&[r#"
        mesoraft certs init; mesoraft certs issue master old --hosts=$NET.9; mesoraft certs issue operator ops
        mesoraft certs issue agent node --hosts=127.0.0.1; mesoraft certs init --dir=other; mesoraft certs issue operator ops --dir=other
        echo ops secret > credentials; rules='{"disabled_endpoints":{"paths":["/files/browse"]}}'
        mesoraft master --ip=$NET.9 --initial_cluster=1=$NET.9:5150 --work_dir=old --tls_dir=pki/old --ssl_require_client_cert \
          --credentials=credentials --roles=web --firewall_rules=$rules --require_peer_address_ip_match >old.log 2>&1 & old=$!
        # Connections come from 127.0.0.1, so the agent has that address, and a port that no other site has.
        IFS=. read -r _ high low <<< $NET; port=$((high * 256 + low))
        agent() { mesoraft agent --port=$port --work_dir=agent --tls_dir=pki/node --master=$NET.$1:5050 >>agent.log 2>&1 & agent=$!; }
        agent 9
        eventually "mesoraft import --from=https://$NET.9:5050 --tls_dir=pki/ops --to=state.json | grep '1 agents'"

        import() { on 1 init --import=state.json --credentials=credentials "$@"; }
        fails_with 'only clients with a certificate' import
        fails_with 'firewall_rules; set MESOS_FIREWALL_RULES' import --former_ca_file=pki/ca.pem
        mkdir -p 1/etc/mesoraft; echo "MESOS_FIREWALL_RULES='$rules'" > 1/etc/mesoraft/master
        import --former_ca_file=pki/ca.pem
        on 2 join --agent=false $(token master)
        kill -9 $old $agent
        cat $(identity 1 master)/ca.pem | tee -a pki/ops/ca.pem >> pki/node/ca.pem
        agent 1; eventually has_agents 1

        with() { code $1:5050/${3:-master/flags} --cert $2/cert.pem --key $2/key.pem "${@:4}"; }
        for n in 1 2; do
          test $(curl -s --noproxy '*' -o /dev/null -w '%{http_code}' $NET.$n:5050/flags) = 426
          test "$(code $n:5050/flags),$(code $n:5050/flags -u ops:secret),$(with $n other/ops),$(with $n pki/ops)" = 401,401,401,200
          test $(with $n pki/ops files/browse) = 403
          https $n:5050/flags -u $(login $(identity 1 operator)) > flags
          grep '"roles": *"web"' flags; grep '"require_peer_address_ip_match": *"true"' flags
        done
        MESORAFT_CONFIG= mesoraft run --master=$NET.1:5050 --tls_dir=pki/ops -- echo certified | grep -x certified

        with 1 other/ops master/mesos.internal.RegisterSlaveMessage -H 'Libprocess-From: slave(1)@127.0.0.1:1' -d ''
        eventually "grep 'dropping the messages of a peer' 1/var/log/mesoraft-master.log"

        # An old password keeps needing its certificate.
        mesoraft migration finish --force
        test "$(code 1:5050/flags -u ops:secret),$(with 1 pki/ops flags -u ops:secret),$(with 1 pki/ops)" = 401,403,401"#])
}
