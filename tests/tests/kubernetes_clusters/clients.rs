//! Published client libraries with a kubeconfig of `mesoraft kubernetes kubeconfig`.

use std::process::Command;

use anyhow::{Result, ensure};
use cluster_tests::framework::client;
use cluster_tests::kube::fleet::{eventually, output};
use cluster_tests::kube::managed::Fleet;
use cluster_tests::kube::{Api, kubectl_program, program};

const PYTHON: &str = "
from kubernetes import client, config
config.load_kube_config()
print([it.metadata.name for it in client.CoreV1Api().list_namespaced_config_map('default').items])
";
const JAVASCRIPT: &str = "
import { CoreV1Api, KubeConfig } from '@kubernetes/client-node';
const config = new KubeConfig();
config.loadFromDefault();
const { items } = await config.makeApiClient(CoreV1Api).listNamespacedConfigMap({ namespace: 'default' });
console.log(items.map(it => it.metadata.name));
";

fn libraries() -> Result<Vec<Command>> {
    let installed = program()?.with_file_name("clients");
    let mut commands = Vec::new();
    for library in ["fabric8", "java"] {
        let mut java = Command::new("java");
        java.args(["-XX:TieredStopAtLevel=1", "-cp", "classes:lib/*", "ListConfigMaps"]);
        java.current_dir(installed.join(library));
        commands.push(java);
    }
    let (mut python, mut node) = (Command::new(installed.join("python/bin/python")), Command::new("node"));
    python.args(["-c", PYTHON]);
    node.args(["--input-type=module", "--eval", JAVASCRIPT]);
    node.current_dir(client("MESORAFT_NODE_MODULES", "node/current/node_modules")?);
    commands.extend([python, node]);
    Ok(commands)
}

/// Merges a user's kubeconfig into an administrator's, and lists ConfigMaps as that user with each library.
pub(crate) fn accept_a_users_kubeconfig(fleet: &Fleet, api: &Api) -> Result<()> {
    let file = fleet.folder.join("home/.kube/config");
    for flags in ["", " --user=alice --groups=dev,ops,viewers"] {
        let mut merge = fleet.command(&format!("kubernetes kubeconfig prod --merge{flags}"))?;
        output(merge.env("HOME", fleet.folder.join("home")).env_remove("KUBECONFIG"))?;
    }
    let kubectl = |words: &str| {
        output(
            Command::new(kubectl_program()?)
                .args(words.split(' '))
                .env("KUBECONFIG", &file),
        )
    };
    let identity = kubectl("auth whoami")?;
    ensure!(
        identity.contains("alice") && identity.contains("[dev ops viewers "),
        "{identity}"
    );
    ensure!(kubectl("get configmaps").is_err_and(|error| error.to_string().contains("Forbidden")));
    kubectl("--context=prod create rolebinding viewers --clusterrole=view --group=viewers")?;
    api.kubectl(&["create", "configmap", "for-clients"])?;
    eventually("the binding applies", || kubectl("get configmap for-clients"))?;
    for mut library in libraries()? {
        // The test's network has no way to a proxy.
        library
            .env_clear()
            .envs(std::env::var("PATH").map(|path| ("PATH", path)));
        let printed = output(library.env("KUBECONFIG", &file))?;
        ensure!(printed.contains("for-clients"), "{library:?}: {printed}");
    }
    let reserved = fleet.mesoraft("kubernetes kubeconfig prod --user=bob --groups=system:masters");
    ensure!(reserved.is_err_and(|error| error.to_string().contains("is reserved")));
    Ok(())
}
