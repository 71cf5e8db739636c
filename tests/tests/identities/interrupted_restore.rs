//! `init --restore` is interrupted while its master writes the backup to the log.

use anyhow::Result;

use super::run;

#[test]
fn repeating_the_command_finishes_the_restore() -> Result<()> {
    run(&[r#"for n in 1 2; do
            mkdir -p $n/etc/mesoraft; printf 'MESOS_ZK_%s\n' PORT=2181 STORE=true > $n/etc/mesoraft/master
        done
        on 1 init --agent=false
        mesoraft api '/zookeeper/nodes?path=/&depth=0' | python3 -c 'import json, sys
root = json.load(sys.stdin)["nodes"][0]
for n in range(16):
    json.dump({"nodes": [dict(root, path=f"/part{n}", data="A" * 600000)]}, open(f"batch{n}", "w"))'
        for batch in batch*; do
            https 1:5050/zookeeper/import -u $(login $(identity 1 operator)) --fail-with-body --data-binary @$batch
        done
        mesoraft snapshot save backup
        stop 1 master

        restore="--agent=false --restore=backup --secrets_key=1/etc/mesoraft/secrets.key"
        mesoraft init $restore --root=2 --ip=$NET.2 &
        timeout 120 sh -c 'until grep -qs importing 2/var/log/mesoraft-master.log; do sleep 0.01; done'
        # Wherever this lands, the result has to be the same.
        kill -9 $! $(pid 2 master) || true
        eventually is_gone $(pid 2 master)

        on 2 init $restore
        MESORAFT_CONFIG=$(identity 2 operator)/config.toml
        test $(mesoraft zk ls | grep -c part) = 16
        eventually 'mesoraft status > printed'
        grep 'restored  from a snapshot' printed"#])
}
