//! What one identity can do to others, and its revocation.

use anyhow::{Result, ensure};
use cluster_tests::site::Site;
use enrollment::{JoinToken, Role};

use super::{FULL_CLUSTER, run};

#[test]
pub(crate) fn an_agents_token_yields_no_other_role_or_address() -> Result<()> {
    let site = Site::new()?;
    let text = site.run("on 1 init --agent=false >&2; on 2 join $(token agent) >&2; age >&2; token agent")?;
    let token = JoinToken::parse(&text).map_err(anyhow::Error::msg)?;
    let edited = |role, secret| {
        let mut token = token.clone();
        (token.role, token.secret) = (role, secret);
        token.to_text()
    };
    for (token, address, error) in [
        (
            edited(Role::Master, token.secret),
            "$NET.3",
            "has the role agent, not master",
        ),
        (edited(Role::Operator, token.secret), "", "a machine needs an address"),
        (edited(Role::Agent, [0; 16]), "$NET.3", "the token is unknown"),
        (text.clone(), "$NET.1", "needs a master.s token"),
        (text.clone(), "$NET.2", "belongs to agent@"),
        (text.clone(), "192.0.2.1", "comes from 127"),
    ] {
        site.run(&format!(
            "address={address}; fails_with '{error}' mesoraft join {token} --dir=new ${{address:+--ip=$address}} --timeout=0secs"
        ))?;
    }
    // The command rejects --hosts, so this request is made by hand.
    let request = format!(
        r#"'{{"join":{{"secret":{:?},"address":"'$NET.3'","hosts":["'$NET.1'","master.example.org"],"requests":[["agent",{{"api":"'"$csr"'","raft":""}}]],"claims":[{{"role":"agent"}}]}}}}'"#,
        token.secret
    );
    site.run(&format!(
        r#"fails_with 'does not apply' mesoraft join {text} --dir=new --ip=$NET.3 --hosts=master.example.org
        csr=$(openssl req -new -key new/key.pem -subj /CN=master | sed -z 's/\n/\\n/g')
        https 1:5050/enrollment -d {request} > admission
        grep '"raft":""}},"renew_at"' admission
        grep -oP '"chains":{{"api":"\K[^"]*' admission | sed 's/\\n/\n/g' > new/cert.pem"#
    ))?;
    let certificate = openssl::x509::X509::from_pem(&std::fs::read(site.path("new/cert.pem"))?)?;
    ensure!(certificate.subject_alt_names().map(|it| it.len()) == Some(1));
    Ok(())
}

#[test]
pub(crate) fn a_tls_key_yields_no_secret_whatever_the_token() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false; token agent > agent.token; on 2 join --token_file=agent.token
        token framework executors --addresses=$NET.2 --dir=executors
        revoked=$(token master); mesoraft tokens revoke $revoked; age
        # steal DIRECTORY TOKEN FLAG...
        steal() {
            rm -rf loot; mkdir loot; cp $1/key.pem loot
            mesoraft join "${@:2}" --dir=loot --timeout=5secs || true
            absent $(secret $1) loot
            test ! -e loot/raft-cert.pem
        }
        steal executors $(token framework other); grep '^other ' loot/credential
        steal $(identity 1 master) $revoked --ip=$NET.1
        steal $(identity 2 agent) --token_file=agent.token --ip=$NET.2
        has_agents 1"#,
    ])
}

#[test]
pub(crate) fn what_an_agent_holds_opens_nothing_else() -> Result<()> {
    run(&[r#"mkdir -p 1/etc/mesoraft
        printf 'MESOS_ZK_%s\n' PORT=2181 STORE=true TLS_PORT=2281 TLS_ONLY=true REQUIRE_CLIENT_CERT=true > 1/etc/mesoraft/master
        on 1 init; on 2 join $(token agent); age
        own=$(identity 2 agent) admin=$(identity 1 operator)
        absent $(secret $admin) 2
        absent $(cat 1/etc/mesoraft/secrets.key) 2
        absent $(sed -n 9p $own/key.pem) 1
        for path in state raft/snapshot api/v1/scheduler; do test $(code 1:5050/$path -u $(login $own)) = 403; done
        for call in '"tokens"' '{"grant":"'$NET.1:5051'"}' '{"delegate":["a",["*"]]}' '"backup_keys"' '{"bootstrap":"[]"}'; do
            test $(code 1:5050/enrollment -u $(login $own) -d $call) = 403
        done
        test $(code 1:5051/state -u $(login $own)) = 401
        ruok() { echo ruok | timeout 20 openssl s_client -quiet -connect $NET.1:2281 -cert $1/cert.pem -key $1/key.pem; }
        test "$(ruok $admin),$(ruok $own)" = imok,

        grant=$(https 1:5050/enrollment -u $(login $admin) -d '{"grant":"'$NET.2:5051'"}' | tr -d '"')
        test "$(for port in 2:5051 1:5051 1:5050; do code $port/state -H "Authorization: Bearer $grant"; done)" = 200401401

        # Even with the other agent's checkpoints, it does not get that id.
        stop 1 agent; stop 2 agent
        rm -r 2/var/lib/mesoraft-agent; cp -a 1/var/lib/mesoraft-agent 2/var/lib/
        echo MESOS_HOSTNAME=$NET.1 >> 2/etc/mesoraft/agent; start 2 agent
        eventually 'grep "its id belongs to an agent at another address" 1/var/log/mesoraft-master.log'"#])
}

#[test]
pub(crate) fn an_agent_is_sent_grants_and_never_a_password() -> Result<()> {
    run(&[r#"mkdir -p 1/etc/mesoraft 2/etc/mesoraft; echo ops hunter2 > ops
        echo MESOS_CREDENTIALS=$PWD/ops > 1/etc/mesoraft/master
        on 1 init --agent=false; on 2 join $(token agent); age
        # A password from the file has only the rights that the ACLs give it.
        cp $CARGO_MANIFEST_DIR/../tools/packaging/etc/acls.json 1/etc/mesoraft/master.acls.json
        kill -HUP $(pid 1 master); eventually "code 1:5050/flags -u ops:hunter2 | grep 200"
        start_task
        # The agent knows no password, so these work only with grants.
        for flag in '' --credential=ops; do
            mesoraft tasks logs web $flag | grep serving
            mesoraft tasks exec web $flag -- echo inside | grep inside
        done
        eventually 'grep ops.*LAUNCH_NESTED 2/var/log/mesoraft-agent-audit.jsonl'
        token framework other --dir=other
        grant=$(https 1:5050/enrollment -u $(login other) -d '{"grant":"'$NET.2:5051'"}' | tr -d '"')
        test $(code 2:5051/metrics/snapshot -H "Authorization: Bearer $grant") = 403

        stop 2 agent
        python3 $CARGO_MANIFEST_DIR/tests/identities/collector.py $NET.2 $(identity 2 agent) >> collected &
        eventually code 2:5051/
        for command in 'tasks logs web' 'tasks exec web -- true' "debug bundle --agent=$NET.2:5051"; do
            : > collected
            MESOS_CREDENTIAL=ops mesoraft $command || true
            grep Bearer collected
            absent Basic collected
        done"#])
}

#[test]
pub(crate) fn a_revoked_machine_or_principal_is_cut_off_and_stays_out_after_a_failover() -> Result<()> {
    run(&[
        FULL_CLUSTER,
        r#"age; start_task
        token operator alice --dir=alice
        https $(leader 1):5050/api/v1 -N -u $(login alice) -H Content-Type:application/json -d '{"type":"SUBSCRIBE"}' > events & events=$!
        as alice tasks exec web -- sh -c 'echo inside; sleep 1000' > session & session=$!
        eventually 'grep SUBSCRIBED events && grep inside session'
        mesoraft identities revoke alice
        eventually "is_gone $events && is_gone $session"
        finish_task

        agent=$(agent_id 4)
        mesoraft identities revoke $NET.4
        eventually has_agents 0
        mesoraft status > status 2>&1 || true; absent 'does not register' status
        old=$(leader 1); stop $old master; start $old master
        for n in 1 2 3; do eventually "code $n:5050/state -u $(login alice) | grep 401"; done
        fails_with 'identity was revoked' as alice members list
        fails_with 'was revoked' on 4 join --token_file=agent.token
        fails_with 'was revoked' mesoraft join --token_file=agent.token --ip=$NET.4 --dir=fresh
        has_agents 0
        eventually "mesoraft api /revoked-agents | grep $agent"
        on 4 join $(token agent)
        eventually has_agents 1
        mesoraft api /revoked-agents > revoked; absent $agent revoked

        eventually mesoraft identities revoke $NET.3
        mesoraft members list > members; absent $NET.3 members
        test $(code $(leader 1):5050/state -u $(login $(identity 3 operator))) = 401
        eventually "grep -F $(grep -oP '(?<="id": ")\w+' $(identity 3 master)/identity.json) $(identity 1 master)/revoked""#,
    ])
}

#[test]
pub(crate) fn a_gone_agent_kills_its_tasks_and_does_not_return() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false; token agent > agent.token; on 2 join --token_file=agent.token; age
        start_task
        stop 2 agent
        mesoraft agents gone $NET.2 --yes
        start 2 agent; status=0; wait $! || status=$?
        test $status = 2
        eventually is_gone $(cat began)
        fails_with 'marked gone' on 2 join --token_file=agent.token
        on 2 join $(token agent)
        mesoraft run -- true

        mesoraft identities revoke admin
        fails_with 'was revoked' mesoraft tokens list
        on 1 init
        mesoraft tokens list"#,
    ])
}
