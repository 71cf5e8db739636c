//! A cluster of `mesoraft kubernetes create`: the masters get the ZooKeeper store, and a manager runs beside them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use client::{Encoding, MasterList, Operator};
use jiff::Timestamp;
use kubernetes_api::{Phase, Spec, Version};
use kubernetes_manager::{Client, Error};
use proto::v1::master::response::GetAgents;
use tokio::time::{Instant, sleep};

use super::{free_ports, member, own_binary};
use crate::commands::kubernetes::progress::{Reporter, describe};
use crate::commands::local::Args;
use crate::commands::local::machines::{self, HOST, files};
use crate::commands::local::narrator::Narrator;
use crate::commands::local::plan::{Kind, Plan};
use crate::output::complain;

const NAME: &str = "local";
/// Its presence marks a folder as that of a managed cluster.
pub(super) const SECRETS_KEY: &str = "secrets.key";
/// The ports of the API, the manager and its programs. The masters' ZooKeeper ports follow.
const MANAGER_PORTS: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const KUBECONFIG_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

pub(super) struct Managed {
    data: PathBuf,
    spec: Spec,
    started_at: Timestamp,
}

/// The cluster's settings.
pub(super) fn spec(flags: &Args) -> Result<Spec> {
    let mut spec = Spec {
        name: NAME.to_owned(),
        roles: machines::ROLES.map(str::to_owned).to_vec(),
        members: flags.members.unwrap_or(1),
        // The host reaches Services directly.
        ingress: false,
        ..Spec::default()
    };
    ensure!([1, 3, 5].contains(&spec.members), "--members: expected 1, 3 or 5");
    ensure!(
        spec.members <= flags.agents.into(),
        "too few agents: the control plane needs at least --agents={}",
        spec.members
    );
    // The machines' own network needs no image, and lets the host reach the pods.
    spec.pod_network = false;
    spec.pod_cidr = machines::PODS.parse().map_err(anyhow::Error::msg)?;
    spec.service_cidr = machines::SERVICES.parse().map_err(anyhow::Error::msg)?;
    // CoreDNS does not start without an upstream server.
    spec.kubelet_config = Some(files::KUBELET_CONFIG.replace("/dev/null", "/run/resolv.conf"));
    let (first, last) = flags.node_port_range;
    spec.flags.insert(
        "kube-apiserver".to_owned(),
        vec![format!("--service-node-port-range={first}-{last}")],
    );
    spec.flags.insert(
        "kube-proxy".to_owned(),
        machines::KUBE_PROXY_FLAGS.map(str::to_owned).to_vec(),
    );
    Ok(spec)
}

impl Managed {
    /// Adds the store and the manager to a plan whose agents are about to get machines.
    pub(super) async fn add(plan: &mut Plan, data: &Path, spec: Spec, mirror: &Path) -> Result<Managed> {
        let ports = free_ports(plan, MANAGER_PORTS + plan.of_kind(Kind::Master).count()).await?;
        if !data.join(SECRETS_KEY).exists() {
            files::write(data, SECRETS_KEY, &BASE64_STANDARD.encode(rand::random::<[u8; 32]>()))?;
        }
        files::write(data, "objects.yaml", files::HOST_IMAGE)?;
        let mut store = Vec::new();
        let masters = plan.members.iter_mut().filter(|member| member.kind == Kind::Master);
        for (master, port) in masters.zip(&ports[MANAGER_PORTS..]) {
            master
                .args
                .extend(["--zk_store".to_owned(), format!("--zk_port={port}")]);
            store.push(format!("{HOST}:{port}"));
        }
        plan.enlarge_agents(spec.member_memory_mb, spec.member_disk_mb);
        let args = vec![
            "kubernetes".to_owned(),
            "manager".to_owned(),
            format!("--master={}", plan.master_list()),
            format!("--zk={}", store.join(",")),
            format!("--secrets_key={}", data.join(SECRETS_KEY).display()),
            format!("--work_dir={}", data.join("manager").display()),
            format!("--ip={HOST}"),
            format!("--first_api_port={}", ports[0]),
            format!("--port={}", ports[1]),
            format!("--programs_port={}", ports[2]),
            format!("--mirror={}", mirror.display()),
            format!("--executor={}", own_binary()?),
        ];
        let mut manager = member(data, "manager", ports[1], args);
        manager.address = format!("{HOST}:{}", ports[1]);
        plan.members.push(manager);
        Ok(Managed {
            data: data.to_owned(),
            spec,
            started_at: Timestamp::now(),
        })
    }

    /// Creates the cluster, unless an earlier run has, and reports its progress until nothing is left to wait for.
    pub(super) async fn bring_up(&self, plan: &Plan, narrator: &Narrator) -> Result<()> {
        let masters: MasterList = plan.master_list().parse()?;
        let operator = Operator::new(&masters, Encoding::Protobuf, masters.seams());
        let client = Client::new(masters, |step| complain(&format!("{:12}{step}", "")));
        narrator.tell("waiting for the agents and the manager");
        let is_complete = |listed: GetAgents| {
            listed.agents.iter().filter(|agent| agent.active).count() >= plan.of_kind(Kind::Agent).count()
        };
        while !operator.get_agents().await.is_ok_and(is_complete)
            || !client.overview().await.is_ok_and(|it| it.active.is_some())
        {
            sleep(POLL_INTERVAL).await;
        }
        let kubeconfig = match client.kubeconfig(NAME, KUBECONFIG_LIFETIME).await {
            Err(Error::NotFound(_)) => {
                client
                    .create(&self.spec, Version::DEFAULT)
                    .await
                    .context("cannot create the Kubernetes cluster")?;
                client.kubeconfig(NAME, KUBECONFIG_LIFETIME).await?
            }
            kubeconfig => kubeconfig?,
        };
        files::write(&self.data, "kubeconfig", &kubeconfig)?;
        self.follow(&client, narrator).await
    }

    /// After a restart, the cluster's status and its Nodes still say that the previous run was ready.
    async fn confirm_ready(&self, nodes: usize, narrator: &Narrator) -> Result<()> {
        let mut leases = files::kubectl(&self.data);
        leases.args([
            "get",
            "leases",
            "--namespace=kube-node-lease",
            "--output=jsonpath={..spec.renewTime}",
        ]);
        let renewals = machines::output(&mut leases).await?;
        let is_recent = |time: &&str| time.parse::<Timestamp>().is_ok_and(|time| time > self.started_at);
        let running = renewals.split_whitespace().filter(is_recent).count();
        ensure!(running >= nodes.max(1), "{running} of {nodes} kubelets have started");
        let admission = ["get", "--raw=/apis/admissionregistration.k8s.io/v1"];
        let served = machines::output(files::kubectl(&self.data).args(admission)).await?;
        if !served.contains("MutatingAdmissionPolicy") {
            narrator.tell("the image `host` is unavailable: it needs Kubernetes 1.36 or newer");
            return Ok(());
        }
        machines::run(&mut files::apply_objects(&self.data)).await?;
        self.confirm_host_image().await
    }

    /// Each API server loads a new admission policy up to a second late. A pod of the image `host` that is created
    /// before then never starts.
    async fn confirm_host_image(&self) -> Result<()> {
        let contexts =
            machines::output(files::kubectl(&self.data).args(["config", "get-contexts", "--output=name"])).await?;
        for context in contexts.lines() {
            let mut probe = files::kubectl(&self.data);
            probe.args([
                "run",
                "host-image-probe",
                "--image=host",
                "--dry-run=server",
                "--context",
                context,
            ]);
            let volumes = machines::output(probe.arg("--output=jsonpath={.spec.volumes[*].name}")).await?;
            ensure!(
                volumes.contains("host-usr"),
                "the policy for the image `host` is not active yet"
            );
        }
        Ok(())
    }

    async fn follow(&self, client: &Client, narrator: &Narrator) -> Result<()> {
        let (mut reporter, mut is_announced) = (Reporter::new(), false);
        loop {
            sleep(POLL_INTERVAL).await;
            let overview = match client.overview().await {
                // The narrator already reports that no master leads.
                Err(Error::Unavailable(_)) => continue,
                overview => overview?,
            };
            let Some(status) = overview.cluster(NAME) else {
                return Ok(());
            };
            let (mut step, mut waits) = describe(status);
            if !is_announced && status.phase == Phase::Ready && status.nodes.ready == status.nodes.wanted {
                match self.confirm_ready(status.nodes.wanted, narrator).await {
                    Ok(()) => {
                        narrator.tell(&format!("Kubernetes {} is ready", status.version));
                        is_announced = true;
                    }
                    Err(error) => waits.push(format!("waiting for the nodes: {error:#}")),
                }
            }
            if is_announced && !waits.is_empty() {
                step = Some("starting the add-ons".to_owned());
            }
            for line in reporter.news(step.as_deref(), &waits, Instant::now()) {
                narrator.tell(&line);
            }
            if is_announced && waits.is_empty() {
                narrator.tell("its add-ons are available");
                return Ok(());
            }
        }
    }
}
