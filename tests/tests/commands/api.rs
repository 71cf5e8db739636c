//! `mesoraft api`, on a cluster from `init` and `join`.

use anyhow::Result;
use cluster_tests::site::Site;

#[test]
fn api_reaches_the_leader_a_master_and_an_agent_with_the_callers_identity() -> Result<()> {
    let script = r#"on 1 init --agent=false; on 2 join --agent=false $(token master); on 3 join $(token agent)
        lead=$(leader 1); follower=$NET.$((3 - lead))
        mesoraft api /state-counts --master=$follower | grep -F '{'
        test "$(mesoraft api /flags --at=$follower | jq -r .flags.ip)" = $follower
        fails_with "307: the leader is $NET.$lead:5050" mesoraft api /state --at=$follower
        fails_with '404' mesoraft api /nothing
        fails_with '400: .*frameworkId' mesoraft api /teardown -X POST

        echo '[{"role":"a","weight":2}]' > weights
        mesoraft api /weights -X put -d @weights
        echo '{"type":"GET_WEIGHTS"}' | mesoraft api /api/v1 -d @- | jq -e '.get_weights.weight_infos[0].weight == 2'
        mesoraft api /ui/action -f action=weight -f 'id=b&c' -f weight=3
        mesoraft api /weights | grep -F 'b&c'
        mesoraft api /ui/roles -H 'accept: text/html' | grep -i '<html'
        mesoraft api /raft/snapshot > backup; mesoraft snapshot inspect backup

        # A stream is printed before it ends.
        start_task
        task=$(mesoraft api /tasks | jq -r '.tasks[0] | "-f framework=\(.framework_id) -f id=\(.id)"')
        mesoraft api /ui/download -X GET $task -f path=stdout -f follow=true > followed &
        eventually grep serving followed
        finish_task
        wait $!

        # The agent rejects passwords, so these went with a grant.
        agent=$(mesoraft api /slaves | jq -r '.slaves[0].id')
        test "$(mesoraft api /state --agent=$agent | jq -r .id)" = $agent
        mesoraft api /api/v1 --agent=$agent -d '{"type":"GET_HEALTH"}' | jq -e .get_health.healthy
        fails_with 'it is not a master' mesoraft api /state --at=$NET.3:5051
        fails_with "no agent 'other' is registered" mesoraft api /state --agent=other
        token monitor watcher --dir=watcher
        as watcher api /metrics | grep mesoraft_
        fails_with 403 as watcher api /raft/snapshot

        fails_with "starts with '/'" mesoraft api https://$NET.1:5050/state
        fails_with 'sets authorization itself' mesoraft api /state -H 'authorization: Basic eDp5'
        fails_with 'data=@missing: No such file' mesoraft api /api/v1 -d @missing
        fails_with 'larger than the limit' mesoraft api /api/v1 -d @/dev/zero

        # Without a quorum.
        stop $lead master
        mesoraft api /ui/failovers --at=$follower | grep -F '{'"#;
    Site::new()?.run(script).map(drop)
}
