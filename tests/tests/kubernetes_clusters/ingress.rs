//! The add-on `ingress`, as a host outside the cluster sees it.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::kube::Api;
use cluster_tests::kube::fleet::{eventually, eventually_says, items, output, text};
use cluster_tests::kube::managed::Fleet;
use serde_json::json;

use crate::kubernetes_clusters::addons::kubectl;

/// The manual promises 30 s. The rest is for the time that a request may take.
const GRACE: Duration = Duration::from_secs(25);
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// `name` is `site` or `route`. Each has a certificate of its own.
fn get(folder: &Path, scheme: &str, name: &str, address: &str) -> Result<String> {
    let words = format!(
        "-sSfm 10 --noproxy * --cacert {name}.crt --connect-to ::{address}: {scheme}://{name}.example/hostname"
    );
    output(Command::new("curl").args(words.split(' ')).current_dir(folder))
}

fn published(api: &Api) -> Result<Vec<String>> {
    let ingress = api.get("/apis/networking.k8s.io/v1/namespaces/shop/ingresses/site")?;
    let addresses = items(&ingress["status"]["loadBalancer"]["ingress"]).iter();
    Ok(addresses.map(|it| text(&it["ip"]).to_owned()).collect())
}

/// Deploys `ingress.yaml` in the namespace `shop`.
pub(super) fn deploy(fleet: &Fleet, api: &Api) -> Result<()> {
    kubectl(api, "create namespace shop")?;
    for name in ["site", "route"] {
        let path = fleet.folder.join(name).display().to_string();
        let words = format!(
            "req -x509 -newkey ed25519 -noenc -subj /CN={name} -addext subjectAltName=DNS:{name}.example \
             -keyout {path}.key -out {path}.crt"
        );
        output(Command::new("openssl").args(words.split(' ')))?;
        let files = format!("--cert={path}.crt --key={path}.key");
        kubectl(api, &format!("-n shop create secret tls {name} {files}"))?;
    }
    let manifest = include_str!("ingress.yaml");
    api.kubectl_with(&["-n", "shop", "apply", "-f", "-"], manifest)
        .map(drop)
}

/// Every machine is published, and serves both names with and without TLS.
pub(super) fn serves(fleet: &Fleet, api: &Api) -> Result<()> {
    let all = Vec::from_iter(fleet.machines.iter().map(|it| it.ip.clone()));
    eventually("the Ingress has all addresses", || {
        let found = published(api)?;
        ensure!(found == all, "it has {found:?}");
        Ok(())
    })?;
    for address in &all {
        for (scheme, name) in [
            ("http", "site"),
            ("https", "site"),
            ("http", "route"),
            ("https", "route"),
        ] {
            eventually_says("site-", || get(&fleet.folder, scheme, name, address))?;
        }
        eventually_says(address, || kubectl(api, "-n shop get gateway site -o yaml"))?;
    }
    Ok(())
}

/// Returns how long after its withdrawal an address has last responded. The first failure ends it.
fn send_requests(folder: &Path, api: &Api, is_over: &AtomicBool) -> Result<Duration> {
    let (mut last_listed, mut longest) = (BTreeMap::new(), Duration::ZERO);
    while !is_over.load(Ordering::Relaxed) {
        let now = Instant::now();
        last_listed.extend(published(api)?.into_iter().map(|it| (it, now)));
        last_listed.retain(|_, at| at.elapsed() < GRACE);
        for (address, at) in &last_listed {
            let age = now - *at;
            get(folder, "https", "site", address).with_context(|| format!("{address}, listed {age:.1?} ago"))?;
            longest = longest.max(age);
        }
        std::thread::sleep(REQUEST_INTERVAL);
    }
    Ok(longest)
}

/// Switches the machine without a member off as soon as its drain has ended.
fn disturb(fleet: &mut Fleet, api: &Api) -> Result<()> {
    let (leader, _) = fleet.ask_leader(&json!({"type": "GET_AGENTS"}))?;
    fleet.masters[leader].kill9()?;
    kubectl(api, "-n shop rollout restart deployment/site")?;
    kubectl(api, "-n shop rollout status deployment/site --timeout=3m")?;
    fleet.masters[leader].start()?;
    let drained = usize::from(!fleet.machines[0].processes("etcd").is_empty());
    fleet.mesoraft(&format!("agents drain {}", fleet.machines[drained].name))?;
    eventually_says(r#""DRAINED""#, || Ok(json!(fleet.agents()?).to_string()))?;
    fleet.machines[drained].power_off()?;
    ensure!(published(api)? == [fleet.machines[1 - drained].ip.clone()]);
    let services = kubectl(api, "get services -A")?;
    ensure!(!services.contains("withdrawn-"), "{services}");
    Ok(())
}

/// No request fails while the leading master is killed, the Deployment rolls and a machine is drained.
pub(super) fn serves_through_changes(fleet: &mut Fleet, api: &Api) -> Result<()> {
    let (folder, is_over) = (fleet.folder.clone(), AtomicBool::new(false));
    kubectl(api, "-n kube-system rollout status deployment/ingress --timeout=3m")?;
    std::thread::scope(|scope| {
        let client = scope.spawn(|| send_requests(&folder, api, &is_over));
        let disturbed = disturb(fleet, api);
        is_over.store(true, Ordering::Relaxed);
        let longest = client.join().expect("no panic")?;
        disturbed?;
        ensure!(longest > GRACE / 2, "no address was used after {longest:?}");
        Ok(())
    })
}
