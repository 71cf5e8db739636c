//! The surroundings of the manual's Kubernetes steps, and the checks after them.

use std::path::Path;

use anyhow::Result;
use cluster_tests::image::Layer;
use cluster_tests::kube::fleet::REGISTRY_PORT;
use cluster_tests::kube::managed::serve_images;
use cluster_tests::node::Node;

use crate::install::servers::Server;

/// Starts the registry from which the servers pull all images.
pub(crate) fn registry(folder: &Path) -> Result<Node> {
    let registry = serve_images(folder)?;
    Layer::of_busybox()?.push(REGISTRY_PORT, "library/pause:1", &[], &["sleep", "2147483647"])?;
    let redis = Layer::of_programs(&[("redis-server", Path::new("/usr/bin/redis-check-rdb"))])?;
    redis.push(REGISTRY_PORT, "library/redis:7", &[], &["redis-server"])?;
    Ok(registry)
}

/// The manual's upgrade has restarted every service by now.
pub(crate) fn check_and_delete(server: &Server) -> Result<()> {
    server.eventually(
        "mesoraft kubernetes list | grep 'prod  *ready .* 3/3 ready'
         kubectl auth whoami | grep -w admin
         curl -fm 10 http://10.0.0.2",
    )?;
    server.run(
        r#"test "$(kubectl get pods -o jsonpath='{..containerStatuses..restartCount}')" = '0 0 0'
        manager=/etc/mesoraft/identity/kubernetes-manager/credential
        grep '^kubernetes/prod ' /run/mesoraft-kubernetes/*/identity/credential
        for n in 1 2 3; do ssh 10.0.0.$n cat $manager; done | cut -d ' ' -f 2 > secrets
        test -z "$(grep -rlIFf secrets /run/mesoraft-kubernetes /var/lib/mesoraft-agent/meta)"
        mesoraft kubernetes kubeconfig prod --credential=$manager 2>&1 | grep 'do not grant'
        mesoraft kubernetes backup prod prod.backup
        test $(stat -c %a prod.backup) = 600
        mesoraft kubernetes delete prod 2>&1 | grep 'was not deleted'
        echo y | mesoraft kubernetes delete prod"#,
    )?;
    server.eventually(
        r#"test -z "$(mesoraft roles | grep kubernetes)"
        mesoraft identities list | grep 'kubernetes/prod .* revoked'
        for n in 1 2 3; do ssh 10.0.0.$n cat /var/log/mesoraft/audit.jsonl; done > audit
        for verb in create kubeconfig backup delete; do grep "\"admin\".*/kubernetes/$verb.*prod" audit; done"#,
    )?;
    Ok(())
}
