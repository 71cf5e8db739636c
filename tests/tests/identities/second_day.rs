//! Lost servers, reinstalled systems, and commands that are repeated with other flags.

use anyhow::Result;

use super::run;

#[test]
fn the_second_server_operates_the_cluster_after_the_first_has_died() -> Result<()> {
    run(&[r#"on 1 init > printed
        for n in 2 3; do on $n $(grep -o 'join mesoraft1-master-.*' printed); done
        mesoraft run -- echo hello | grep -x hello
        token agent > agent.token
        eventually "grep $NET.3 $(identity 2 master)/masters"
        stop 1 master; stop 1 agent; rm -r 1
        MESORAFT_CONFIG=$(identity 2 operator)/config.toml
        eventually '{ mesoraft status || test $? = 1; } > status && grep "2 of 3 masters" status'
        mesoraft members list
        mesoraft run -- echo again | grep -x again

        # A playbook has made the first server a cluster of its own, at an address in the token.
        on 1 init --agent=false
        for n in $(seq 10); do mesoraft join --token_file=agent.token --dir=hollow --ip=$NET.9; done
        on 4 join --token_file=agent.token
        fails_with 'another cluster' on 1 join $(token master)
        mesoraft leave --root=1 --force
        on 1 join $(token master)
        eventually 'mesoraft status && has_agents 4'

        # Without a leader, it still knows whom it is missing.
        stop 1 master; stop 2 master
        fails_with 'of 3 masters' as $(identity 3 operator) status"#])
}

#[test]
fn a_reinstalled_machine_continues_with_its_data_disk() -> Result<()> {
    run(&[r#"on 1 init; on 2 join $(token agent)
        before="$(agent_id 1) $(agent_id 2)"
        mesoraft quota set web --limit=cpus:1
        cp -r $(identity 2 agent) former
        stop 2 agent; rm -r 2/etc
        on 2 join $(token agent)
        test $(code 1:5050/state -u $(login former)) = 401

        cp 1/etc/mesoraft/secrets.key key
        stop 1 master; stop 1 agent; rm -r 1/etc
        fails_with 'add its key as --secrets_key' on 1 init
        on 1 init --secrets_key=key
        mesoraft quota list | grep web
        eventually test '"$(agent_id 1) $(agent_id 2)"' = "'$before'"

        # At other addresses.
        on 3 join --agent=false $(token master); on 4 join --agent=false $(token master)
        stop 2 agent; stop 3 master; rm -r 2/etc 3/etc
        mesoraft join $(token master) --agent=false --root=3 --ip=$NET.13
        mesoraft join $(token agent) --root=2 --ip=$NET.12
        test "$before" = "$(agent_id 1) $(agent_id 12)"
        mesoraft members list | grep -E "^2 +$NET.13:5150"
        eventually mesoraft status"#])
}

#[test]
fn a_repeated_command_applies_its_flags_or_rejects_them() -> Result<()> {
    run(&[r#"on 1 init
        names() { openssl x509 -in $(identity $1 master)/cert.pem -noout -ext subjectAltName; }
        on 2 join --spare --agent=false $(token master)
        mesoraft members list | grep -w spare
        on 1 init --hosts=first.test --names=localhost; on 1 init
        names 1 | grep first.test | grep localhost
        eventually 'names 2 | grep localhost'
        on 1 init --hosts=other.test; names 1 > listed; grep other.test listed; absent first.test listed
        fails_with 'certificate_lifetime cannot change' on 1 init --certificate_lifetime=1days
        openssl rand -base64 32 > key; fails_with 'not the key' on 1 init --secrets_key=key
        fails_with 'cannot apply to a master that votes' on 1 join --spare
        fails_with 'is for a master' on 3 join --spare $(token agent)
        fails_with 'does not apply' mesoraft join --kubernetes $(token operator alice)
        token operator bob --dir=bob; fails_with 'identity of bob' mesoraft join --dir=bob $(token operator carol)

        fails_with 'leave --agent_only' on 1 init --agent=false
        mesoraft agents gone $(agent_id 1) --yes
        on 1 init --agent=false; on 1 init
        has_agents 0; test ! -e $(identity 1 agent)

        on 3 join $(token agent); id=$(agent_id 3)
        stop 3 agent; mesoraft agents gone $id --yes
        on 3 join $(token agent)
        test $(agent_id 3) != $id"#])
}

#[test]
fn a_voter_that_a_spare_has_replaced_repeats_its_join() -> Result<()> {
    run(&[r#"mkdir -p {1,2,3,4}/etc/mesoraft
        # The default is minutes.
        for n in 1 2 3 4; do echo MESOS_REPLACE_VOTER_AFTER=10secs > $n/etc/mesoraft/master; done
        on 1 init --agent=false; token master > master.token
        for n in 2 3; do on $n join --agent=false --token_file=master.token; done
        on 4 join --agent=false --spare --token_file=master.token
        stop 3 master
        eventually "mesoraft members list | grep -E '^3 .* spare'"
        on 3 join --agent=false --token_file=master.token
        on 4 join --agent=false --spare --token_file=master.token
        mesoraft members list | grep -E '^4 .* (voter|leader)'"#])
}

#[test]
fn a_laptop_learns_the_masters_from_any_one_that_it_is_given() -> Result<()> {
    run(&[r#"on 1 init --agent=false; token operator alice --dir=laptop
        on 2 join --agent=false $(token master)
        mesoraft leave --root=1
        as laptop agents list --master=$NET.2:5050
        as laptop members list | grep $NET.2:5150"#])
}

#[test]
#[ignore = "needs root"]
fn a_laptop_joins_and_renews_through_a_tunnel() -> Result<()> {
    run(&[r#"on 1 init --agent=false; on 2 join --agent=false $(token master)
        token operator alice > alice.token
        socat UNIX-LISTEN:tunnel,fork TCP:$NET.2:5050 &
        # The laptop has a network of its own, in which only the tunnel leads anywhere.
        unshare --net sh -c 'ip link set lo up && exec socat TCP-LISTEN:15050,fork UNIX:tunnel' & laptop=$!
        there() { MESORAFT_CONFIG=laptop/config.toml nsenter --target=$laptop --net mesoraft "$@"; }
        eventually 'grep -x socat /proc/$laptop/comm'
        MESORAFT_CONFIG= nsenter --target=$laptop --net mesoraft join --token_file=alice.token --master=localhost:15050 --dir=laptop
        there agents list
        cp laptop/cert.pem former.pem
        mesoraft identities rotate
        there identities renew
        fails_with differ cmp former.pem laptop/cert.pem
        there join --dir=laptop
        there tokens create viewer bob --dir=bob
        there quota list"#])
}
