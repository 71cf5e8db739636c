//! Machines that change their addresses, and addresses that change their machines.

use anyhow::Result;

use super::run;

#[test]
fn agents_that_swap_their_addresses_keep_their_identities_ids_and_tasks() -> Result<()> {
    run(&[r#"on 1 init --agent=false; on 2 join $(token agent --uses=1)
        start_task
        on 3 join $(token agent --uses=1)
        before="$(agent_id 2) $(agent_id 3) $(identity_id 2 agent) $(identity_id 3 agent)"
        cp -r $(identity 2 agent) former
        # A new leader keeps agents that have not returned for ten minutes.
        stop 2 agent; stop 3 agent; stop 1 master; start 1 master
        readdress 2 agent 3; readdress 3 agent 2
        start 2 agent; start 3 agent
        eventually has_agents 2
        test "$before" = "$(agent_id 3) $(agent_id 2) $(identity_id 2 agent) $(identity_id 3 agent)"
        eventually grep -x $(identity_id 2 agent) $(identity 1 master)/revoked
        test $(code 1:5050/state -u $(login former)) = 401
        mesoraft tasks logs web | grep serving
        finish_task

        # A repeated join needs no token, and follows the settings.
        mesoraft join --root=2 | grep "ready at $NET.3"
        mesoraft run -- true"#])
}

#[test]
fn a_server_moves_by_its_settings_or_by_a_flag() -> Result<()> {
    run(&[r#"on 1 init; id=$(agent_id 1)
        # The only master, on which the quorum depends.
        mesoraft init --root=1 --ip=$NET.11
        test $(agent_id 11) = $id
        for n in 2 3; do on $n join --agent=false $(token master); done
        own=$(identity_id 2 master)
        stop 2 master; readdress 2 master 12; start 2 master
        mesoraft join --root=3 --ip=$NET.13
        eventually "mesoraft status && mesoraft identities list | grep master@$NET.12"
        test $(mesoraft members list | grep -cE "$NET.1[123]:5150") = 3
        test $(identity_id 2 master) = $own
        test $(mesoraft identities list | grep -w joined | grep -cE "$NET.1[123] ") = 7
        # The agent is about to lose the only address that has stayed the same since it last heard from the masters.
        eventually grep $NET.13:5050 1/var/lib/mesoraft-agent/meta/members
        stop 1 master
        eventually as $(identity 2 operator) run -- true"#])
}

#[test]
pub(crate) fn a_clone_takes_nothing_from_its_original_and_gets_its_own_identity() -> Result<()> {
    run(&[
        r#"on 1 init; token agent > agent.token; on 2 join --token_file=agent.token; age
        before="$(agent_id 1) $(agent_id 2) $(identity_id 1 master) $(identity_id 2 agent)"
        clone 2 3; readdress 3 agent 3; start 3 agent
        eventually 'grep "is a clone of the one at" 3/var/log/mesoraft-agent.log'
        stop 3 agent
        fails_with 'is a clone' on 3 join
        fails_with 'is a clone' mesoraft leave --root=3
        on 3 join --token_file=agent.token

        clone 1 4
        fails_with 'is a clone' on 4 init
        on 4 join $(token master)
        test $(node_id 4) -gt $(node_id 1)
        has_agents 4
        test "$before" = "$(agent_id 1) $(agent_id 2) $(identity_id 1 master) $(identity_id 2 agent)"
        mesoraft run -- true"#,
    ])
}

#[test]
pub(crate) fn the_address_of_a_vanished_agent_is_reused_and_that_agent_returns_at_another() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false; token agent > agent.token; on 2 join --token_file=agent.token; age
        id=$(agent_id 2)
        fails_with 'belongs to agent@' mesoraft join --token_file=agent.token --dir=thief --ip=$NET.2 --timeout=5secs
        # A new leader keeps an agent that has not returned for ten minutes.
        stop 2 agent; stop 1 master; start 1 master
        mesoraft join --token_file=agent.token --root=3 --ip=$NET.2 --timeout=2mins
        test $(agent_id 2) != $id
        mesoraft join --root=2 --ip=$NET.4 --timeout=2mins
        has_agents 2
        mesoraft run -- true"#,
    ])
}

#[test]
pub(crate) fn an_agent_at_a_removed_masters_address_cannot_pose_as_a_master() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false; on 2 join --agent=false $(token master); token agent > agent.token; age
        mesoraft members remove $(node_id 2); stop 2 master; rm -r 2
        mkdir -p 2/etc/mesoraft; echo MESOS_PORT=5050 > 2/etc/mesoraft/agent
        fails_with 'needs a master.s token' on 2 join --token_file=agent.token
        rm 2/etc/mesoraft/agent
        on 2 join --token_file=agent.token
        mesoraft run -- echo hello | grep -x hello
        mesoraft identities rotate
        mesoraft run -- true

        own=$(identity 2 agent)
        openssl s_server -accept $NET.2:5050 -cert $own/cert.pem -cert_chain $own/cert.pem -key $PWD/$own/key.pem -www &
        eventually code 2:5050/ --insecure
        fails_with 'subject name' https 2:5050/
        fails_with 'mismatch|not for|not valid' mesoraft agents list --master=$NET.2:5050

        # Other programs can verify it once an operator has named the address.
        on 2 join $(token agent --addresses=$NET.2)
        eventually https 2:5051/health"#,
    ])
}

#[test]
pub(crate) fn a_restore_returns_a_reused_address_to_its_last_holder_and_revives_no_used_token() -> Result<()> {
    run(&[
        r#"on 1 init --agent=false; token agent > agent.token; on 2 join --token_file=agent.token; age
        once=$(token operator alice)
        mesoraft snapshot save backup; cp 1/etc/mesoraft/secrets.key key
        mesoraft join $once --dir=alice
        mesoraft leave --root=2 --delete_data
        on 2 join --token_file=agent.token; id=$(agent_id 2)
        stop 1 master; rm -r 1
        on 1 init --agent=false --restore=backup --secrets_key=key
        fails_with 'used up' mesoraft join $once --dir=mallory
        eventually test '$(agent_id 2)' = $id
        on 3 join --token_file=agent.token
        before=$(pid 1 master)
        on 1 init --agent=false --restore=backup --secrets_key=key
        test $(pid 1 master) = $before
        has_agents 2"#,
    ])
}

#[test]
fn a_kubernetes_manager_renews_and_moves_and_leaves_with_its_master() -> Result<()> {
    run(&[r#"on 1 init --agent=false --kubernetes --certificate_lifetime=30secs
        # Its connection to the store outlasts the certificate with which it began.
        cp $(identity 1 kubernetes-manager)/cert.pem first.pem
        eventually "openssl x509 -checkend 0 -in first.pem | grep 'will expire'"
        mesoraft status > status 2>&1; absent '"kubernetes-manager"' status
        own=$(identity_id 1 kubernetes-manager)
        mesoraft join --root=1 --ip=$NET.11 --timeout=2mins
        test $(identity_id 1 kubernetes-manager) = $own
        https 11:5060/health --fail
        eventually "mesoraft kubernetes list | grep $NET.11"
        process=$(pid 1 kubernetes-manager)
        mesoraft leave --root=1 --force
        is_gone $process; test -s 1/etc/mesoraft/manager.key.removed-*"#])
}
