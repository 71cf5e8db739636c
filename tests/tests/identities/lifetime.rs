//! Renewal, rotation, restore and adoption.

use anyhow::Result;
use cluster_tests::releases::{binary_of_0_6, previous_binary};

use super::{FULL_CLUSTER, run};

#[test]
pub(crate) fn certificates_renew_themselves_also_after_everything_was_off_beyond_their_lifetime() -> Result<()> {
    run(&[
        "INIT_FLAGS=--certificate_lifetime=30secs",
        FULL_CLUSTER,
        "age",
        r#"serial() { openssl s_client -connect $NET.$1 < /dev/null 2> /dev/null | openssl x509 -noout -serial; }
        for port in 1:5050 1:5150 4:5051; do serial $port > serial-$port; done
        for port in 1:5050 1:5150 4:5051; do eventually "serial $port | grep -vFf serial-$port"; done
        for n in 1 2 3; do stop $n master; done; stop 4 agent
        for file in ?/etc/mesoraft/identity/*/cert.pem; do eventually "openssl x509 -checkend 0 -in $file | grep 'will expire'"; done
        start 4 agent; for n in 1 2 3; do start $n master; done
        eventually 'mesoraft members list && has_agents 1'
        mesoraft run -- echo back | grep -x back"#,
    ])
}

#[test]
pub(crate) fn a_rotation_survives_a_failover_and_no_task_notices() -> Result<()> {
    run(&[
        "mkdir -p 1/etc/mesoraft
        printf 'MESOS_ZK_%s\\n' PORT=2181 STORE=true TLS_PORT=2281 TLS_ONLY=true REQUIRE_CLIENT_CERT=true > 1/etc/mesoraft/master",
        FULL_CLUSTER,
        r#"age; start_task
        token operator laptop --dir=laptop; token framework shop --dir=shop; cp -r laptop old
        mesoraft identities rotate > progress & rotation=$!
        eventually 'grep "shop .needs" progress'
        former=$(leader 1); stop $former master
        start $former master; eventually mesoraft status
        # Only a follower sees that this program still uses the old certificate.
        python3 $CARGO_MANIFEST_DIR/tests/identities/store_client.py $NET.$(($(leader 1) % 3 + 1)) shop > session & client=$!
        eventually grep connected session
        mesoraft identities renew --tls_dir=shop
        eventually 'mesoraft status 2>&1 | grep "rotation waits for shop at .*restart it"'
        kill $client
        wait $rotation
        grep 'rotation 1 is complete' progress
        eventually absent $(sed -n 12p old/ca.pem) ?/etc/mesoraft/identity/{master,agent}/ca.pem
        eventually "fails_with 'unknown ca' mesoraft members list --tls_dir=old"

        # Neither has seen the new authority.
        as laptop members list
        on 5 join --token_file=agent.token
        eventually 'mesoraft status && has_agents 2'
        finish_task"#,
    ])
}

#[test]
pub(crate) fn a_backup_and_the_key_restore_the_cluster_and_the_agents_return() -> Result<()> {
    run(&[r#"on 1 init --agent=false; on 2 join $(token agent); age
        for name in before after runner; do token operator $name --dir=$name; done
        MESORAFT_CONFIG=runner/config.toml start_task
        mesoraft identities revoke before
        # A new secrets key takes over the authority, so the old one can go.
        cp 1/etc/mesoraft/secrets.key old.key; openssl rand -base64 32 > kept.key; cat kept.key old.key > 1/etc/mesoraft/secrets.key
        stop 1 master; start 1 master
        eventually 'grep "stored the authority" 1/var/log/mesoraft-master.log'
        mesoraft snapshot save backup
        for text in 'PRIVATE KEY' mesoraft-secret- $(cat kept.key); do absent "$text" backup 1/var/lib; done
        # This backup is older than the revocation.
        mesoraft identities revoke after
        on 3 join $(token agent)

        stop 1 master; rm -r 1
        fails_with 'encrypted with the key .* --secrets_key lacks' on 1 init --restore=backup --secrets_key=old.key
        on 1 init --agent=false --restore=backup --secrets_key=kept.key
        eventually has_agents 2
        fails_with 'was revoked' as before tokens list
        as after tokens list
        finish_task

        mesoraft snapshot save second; stop 1 master
        on 6 init --agent=false --restore=second --secrets_key=kept.key
        MESORAFT_CONFIG=$(identity 6 operator)/config.toml
        on 2 join $(token agent)
        mesoraft run -- true"#])
}

#[test]
#[ignore = "needs the previous release"]
fn a_cluster_of_the_previous_guide_adopts_identities_without_losing_a_task() -> Result<()> {
    run(&[
        &format!("PREVIOUS={}", previous_binary()?.display()),
        r#"ln -sf $PREVIOUS bin/mesoraft
        mesoraft certs init; mesoraft certs issue operator ops
        echo ops one > pki/ops.credential; echo agents two > pki/agent.credential; cat pki/*.credential > pki/credentials
        openssl rand -base64 32 > pki/secrets.key
        masters=$NET.1:5050,$NET.2:5050,$NET.3:5050
        # install N SERVICE DATA SETTING...
        install() {
            mkdir -p $1/{etc/mesoraft,run,var/log}
            mesoraft certs issue $2 $2$1 --hosts=$NET.$1
            printf 'MESOS_%s\n' IP=$NET.$1 TLS_DIR=$PWD/pki/$2$1 WORK_DIR=$PWD/$1/var/lib/$3 AUTHENTICATE_HTTP_READ{ONLY,WRITE}=true \
                ACLS=$CARGO_MANIFEST_DIR/../tools/packaging/etc/acls.json "${@:4}" > $1/etc/mesoraft/$2
            start $1 $2
        }
        for n in 1 2 3; do
            install $n master mesoraft NODE_ID=$n INITIAL_CLUSTER=1=$NET.1:5150,2=$NET.2:5150,3=$NET.3:5150 CLUSTER=prod \
                CREDENTIALS=$PWD/pki/credentials SECRETS_KEY=$PWD/pki/secrets.key AUTHENTICATE_{AGENTS,FRAMEWORKS,HTTP_FRAMEWORKS}=true
        done
        install 1 agent mesoraft-agent MASTER=$masters CREDENTIAL=$PWD/pki/agent.credential HTTP_CREDENTIALS=$PWD/pki/ops.credential
        printf 'master="%s"\ntls_dir="ops"\ncredential="ops.credential"\n' $masters > pki/config.toml
        issued=$MESORAFT_CONFIG MESORAFT_CONFIG=pki/config.toml
        eventually has_agents 1
        ln -sf $CURRENT bin/mesoraft
        start_task
        for n in 1 2 3; do stop $n master; start $n master; eventually mesoraft status; done

        eventually 'mesoraft identities adopt > printed'
        mesoraft tasks exec web -- true
        join=$(grep -o 'join mesoraft1-master-.*' printed)
        on 1 $join; on 2 $join --agent=false; on 3 $join --agent=false
        MESORAFT_CONFIG=$issued
        mesoraft identities rotate
        eventually 'mesoraft status && mesoraft tasks logs web | grep serving'
        finish_task

        echo ops three > pki/credentials
        eventually 'code 1:5050/flags -u ops:one | grep 401'
        test $(code 1:5051/state -u ops:one) = 401
        on 4 $join --agent=false
        test $(code 4:5050/flags -u ops:three) = 200
        mesoraft run -- true"#,
    ])
}

#[test]
#[ignore = "needs the binary of 0.6.0"]
fn identities_of_0_6_0_are_protected_and_follow_their_machines() -> Result<()> {
    run(&[
        &format!("PREVIOUS={}", binary_of_0_6()?.display()),
        r#"ln -sf $PREVIOUS bin/mesoraft
        on 1 init --agent=false; token agent > agent.token
        for n in 2 3; do on $n join --token_file=agent.token; done
        token framework executors --dir=executors
        before="$(mesoraft agents list | grep -oP '\S+-S\d+' | sort) $(identity_id 2 agent)"
        stop 2 agent; stop 3 agent; stop 1 master
        ln -sf $CURRENT bin/mesoraft
        start 1 master; start 2 agent; start 3 agent; eventually has_agents 2
        on 2 join

        revoked=$(token master); mesoraft tokens revoke $revoked
        # steal DIRECTORY TOKEN FLAG...
        steal() {
            rm -rf loot; mkdir loot; cp $1/key.pem loot
            mesoraft join "${@:2}" --dir=loot --timeout=5secs || true
            absent $(secret $1) loot
        }
        steal executors $(token framework other)
        steal $(identity 1 master) $revoked --ip=$NET.1
        steal $(identity 1 master) --token_file=agent.token --ip=$NET.1
        steal $(identity 2 agent) --token_file=agent.token --ip=$NET.2

        # This data has nothing beside it that names its cluster.
        stop 3 agent; rm -r 3/etc
        on 3 join --token_file=agent.token & reinstalled=$!
        mesoraft join --root=2 --ip=$NET.12 --timeout=2mins
        wait $reinstalled
        test "$before" = "$(mesoraft agents list | grep -oP '\S+-S\d+' | sort) $(identity_id 2 agent)"
        has_agents 2"#,
    ])
}
