//! A wrong wall clock that is corrected later. All processes of a site read it from one file, through libfaketime.

use anyhow::Result;

use super::run;

const CLOCK: &str = r#"set_clock() { echo $1 > clock.new; mv clock.new clock; }
    set_clock +0
    library=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)
    export LD_PRELOAD=$library FAKETIME_TIMESTAMP_FILE=$PWD/clock \
        FAKETIME_{CACHE_DURATION,DONT_FAKE_MONOTONIC,DONT_RESET,DISABLE_SHM}=1
    # The server's certificate is valid now, and for more than half of its lifetime.
    is_fresh() {
        openssl s_client -connect $NET.$1 -verify_return_error -CAfile oldest.pem < /dev/null > served &&
            openssl x509 -in served -checkend $((46 * 86400))
    }
    all_are_fresh() { for port in "$@"; do eventually is_fresh $port; done; }"#;

fn corrected_after_init(offset: &str) -> Result<()> {
    run(&[
        CLOCK,
        &format!("set_clock {offset}"),
        r#"on 1 init
        cp $(identity 1 master)/ca.pem oldest.pem; token monitor prometheus --dir=monitor
        token agent > early.token
        stop 1 agent; stop 1 master
        set_clock +0
        start 1 master; start 1 agent
        eventually 'mesoraft status && mesoraft members list && has_agents 1'
        token agent > agent.token
        on 2 join --token_file=agent.token
        mesoraft run -- echo works | grep -x works
        mesoraft agents gone $(agent_id 2) --yes
        on 2 join $(token agent)
        fails_with expired on 3 join --token_file=early.token
        all_are_fresh 1:5050 1:5051 2:5051
        mesoraft identities renew --tls_dir=monitor; openssl verify -CAfile oldest.pem monitor/cert.pem

        set_clock +25h
        eventually "fails_with 'token has expired' on 3 join --token_file=agent.token"
        # Also beyond half the lifetime of a certificate from a master that notices the step a moment later.
        set_clock +50d
        all_are_fresh 1:5050 1:5051 2:5051"#,
    ])
}

#[test]
#[ignore = "needs libfaketime"]
fn a_cluster_works_after_a_clock_that_was_ahead_at_init_is_corrected() -> Result<()> {
    corrected_after_init("+30d")
}

#[test]
#[ignore = "needs libfaketime"]
fn a_cluster_works_after_a_clock_that_was_behind_at_init_is_corrected() -> Result<()> {
    corrected_after_init("-200d")
}

#[test]
#[ignore = "needs libfaketime"]
fn a_clock_that_was_ahead_at_a_rotation_is_corrected_without_a_restart() -> Result<()> {
    run(&[
        CLOCK,
        r#"on 1 init
        cp $(identity 1 master)/ca.pem oldest.pem
        start_task
        set_clock +400d
        all_are_fresh 1:5050 1:5051
        mesoraft identities rotate
        set_clock +0
        all_are_fresh 1:5050 1:5051
        eventually 'mesoraft status && mesoraft members list'
        on 2 join $(token agent)
        finish_task"#,
    ])
}

#[test]
#[ignore = "needs libfaketime"]
pub(crate) fn after_months_a_revoked_machine_stays_out_and_a_vanished_one_has_expired() -> Result<()> {
    run(&[
        CLOCK,
        r#"on 1 init; token agent --ttl=365days > agent.token
        on 2 join --token_file=agent.token
        mesoraft join --token_file=agent.token --dir=vanished --ip=$NET.3; age
        mesoraft identities revoke $NET.2
        stop 2 agent; stop 1 agent; stop 1 master
        set_clock +100d
        start 1 master
        eventually "mesoraft identities list | grep 'agent@$NET.3 .* gone'"
        fails_with 'has vanished' mesoraft identities renew --tls_dir=vanished
        rm -r 2; fails_with 'was revoked' on 2 join --token_file=agent.token
        start 1 agent; eventually has_agents 1"#,
    ])
}

#[test]
#[ignore = "needs libfaketime"]
fn status_warns_of_a_renewed_certificate_that_its_program_has_not_reloaded() -> Result<()> {
    run(&[
        CLOCK,
        r#"mkdir -p 1/etc/mesoraft
        printf 'MESOS_ZK_%s\n' PORT=2181 STORE=true TLS_PORT=2281 TLS_ONLY=true REQUIRE_CLIENT_CERT=true > 1/etc/mesoraft/master
        on 1 init --agent=false; token framework shop --dir=shop
        env -u LD_PRELOAD python3 $CARGO_MANIFEST_DIR/tests/identities/store_client.py $NET.1 shop > session &
        eventually grep connected session
        set_clock +705d
        eventually 'mesoraft identities renew --tls_dir=shop && openssl x509 -in shop/cert.pem -checkend $((700 * 86400))'
        eventually 'mesoraft status 2>&1 | grep "shop.* expires on .*restart its program"'"#,
    ])
}
