//! The flags, keys and kubeconfigs of each component. They are kubeadm's, except where a comment gives a reason.

use std::fmt::Display;
use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Result;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::authorization;
use super::etcd::{CLIENT_PORT, member_name};
use super::task::Blueprint;
use crate::component::protocol::{Data, Origin, Settings, VOLUME};
use crate::peer_address::PEER_PORT;
use crate::pki::{API_NAME, Identity, Keyring};
use crate::plan::observed::Membership;
use crate::record::Record;
use crate::state::{Component, Member, Role};
use crate::validate::{KUBE_PROXY, KUBELET};
use crate::{API_PORT, Config, overrides};

const PRIVATE_ROOT: &str = "/run/mesoraft-kubernetes";
/// Where the node executor forwards to the API servers.
const NODE_PROXY: &str = "127.0.0.1:6445";
/// More than etcd can write. A restore must exceed every revision that was ever seen, also after earlier restores, or running
/// kubelets and controllers keep their stale caches.
const REVISIONS_PER_SECOND: u64 = 100_000;
const SCHEDULER_CONFIG: &str = include_str!("../../../../docs/kubernetes/scheduler.yaml");

/// Issues new keys on every call.
pub(super) fn settings(blueprint: &Blueprint<'_>, task: &str, etcd: Option<&Membership>) -> Result<Settings> {
    let Blueprint {
        config,
        record,
        member,
        component,
    } = *blueprint;
    let heap_mb = member.size.heap_mb(component, super::task::limit_factor(task));
    let mut builder = Builder {
        record,
        keys: record.keyring(),
        member,
        component,
        settings: Settings {
            checksums: blueprint
                .downloads()?
                .into_iter()
                .map(|it| (it.name.to_owned(), it.sha256))
                .collect(),
            private_dir: Path::new(PRIVATE_ROOT).join(task),
            program: format!("./{component}"),
            // Go collects garbage without regard to the container's limit.
            environment: [("GOMEMLIMIT".to_owned(), format!("{heap_mb}MiB"))].into(),
            ..Settings::default()
        },
    };
    match component {
        Component::Etcd => builder.etcd(etcd)?,
        Component::ApiServer => builder.api_server()?,
        Component::ControllerManager => builder.controller_manager()?,
        Component::Scheduler => builder.scheduler()?,
        Component::Framework => builder.framework(config)?,
    }
    let mut flags = record.spec.flags.get(component.name()).cloned().unwrap_or_default();
    flags.retain(|flag| component != Component::ApiServer || !authorization::is_in_file(flag));
    builder.settings.arguments.extend(flags);
    Ok(builder.settings)
}

struct Builder<'a> {
    record: &'a Record,
    keys: Keyring<'a>,
    member: &'a Member,
    component: Component,
    settings: Settings,
}

impl Builder<'_> {
    fn flag(&mut self, name: &str, value: impl Display) {
        debug_assert!(
            overrides::has_rule(self.component, name),
            "an operator's --{name} needs a rule"
        );
        self.settings.arguments.push(format!("--{name}={value}"));
    }

    fn operator_values(&self, name: &str) -> Vec<&str> {
        overrides::values(&self.record.spec, self.component.name(), name)
    }

    fn operator_lists(&self, name: &str, item: &str) -> bool {
        self.operator_values(name)
            .iter()
            .flat_map(|it| it.split(','))
            .any(|it| it == item)
    }

    /// A flag that names a private file. Returns its path.
    fn file(&mut self, name: &str, content: &str) -> String {
        let path = self.settings.private_dir.join(name).display().to_string();
        self.settings.files.insert(name.to_owned(), content.to_owned());
        self.flag(name, &path);
        path
    }

    fn identity(&mut self, certificate: &str, key: &str, identity: &Identity) {
        self.file(certificate, &identity.certificate);
        self.file(key, &identity.key);
    }

    fn kubeconfig_at(&self, server: String, user: &Value) -> String {
        let trust = self.keys.trust(|it| &it.kubernetes);
        trust.kubeconfig(&self.record.spec.name, &[server], user)
    }

    /// For this host's API server. Returns its path.
    fn kubeconfig(&mut self, user: &str) -> Result<String> {
        let identity = self
            .keys
            .signer
            .kubernetes
            .client(user, None, self.record.expires_at())?;
        Ok(self.file(
            "kubeconfig",
            &self.kubeconfig_at(format!("127.0.0.1:{API_PORT}"), &identity.user()),
        ))
    }

    fn etcd(&mut self, membership: Option<&Membership>) -> Result<()> {
        let (&Member { id, ip, role, size, .. }, record) = (self.member, self.record);
        let (name, trust) = (member_name(id), self.keys.trust(|it| &it.etcd));
        let others = membership.iter().flat_map(|it| &it.0).filter(|peer| peer.ip != ip);
        let peers = others
            .map(|peer| (peer.member.unwrap_or(peer.id), peer.listed))
            .chain([(id, self.member.peer_address())]);
        let peers: Vec<_> = peers
            .map(|(id, address)| format!("{}={}", member_name(id), address.url()))
            .collect();
        self.flag("name", &name);
        self.flag("initial-advertise-peer-urls", self.member.peer_address().url());
        self.flag("initial-cluster", peers.join(","));
        // A restored cluster must not accept the members of the abandoned one.
        self.flag(
            "initial-cluster-token",
            format!("{}-{}", record.uid, record.state.seed.unwrap_or(id)),
        );
        let (arguments, revision) = (self.settings.arguments.clone(), crate::now() * REVISIONS_PER_SECOND);
        let origin = match (role, &record.snapshot) {
            (Role::Seed, _) if record.state.is_rebuilding => Origin::Survivor { arguments, revision },
            (Role::Seed, Some(snapshot)) => Origin::Backup {
                key: snapshot.key.clone(),
                arguments,
                revision,
            },
            _ if self.member.has_started(membership) => Origin::Existing,
            _ => Origin::New,
        };
        let dir = Path::new(VOLUME).join(&name);
        self.flag("data-dir", dir.display());
        self.flag(
            "initial-cluster-state",
            if role == Role::Seed { "new" } else { "existing" },
        );
        self.flag("listen-peer-urls", format!("https://{ip}:{PEER_PORT}"));
        self.flag("listen-client-urls", format!("https://{ip}:{CLIENT_PORT}"));
        self.flag("advertise-client-urls", format!("https://{ip}:{CLIENT_PORT}"));
        self.flag("listen-metrics-urls", "http://127.0.0.1:2381");
        self.flag("feature-gates", "InitialCorruptCheck=true");
        self.flag("watch-progress-notify-interval", "5s");
        self.flag("quota-backend-bytes", size.quota_mb(record.quota_share) << 20);
        self.flag("snapshot-count", size.log_entries());
        self.flag("snapshot-catchup-entries", size.log_entries());
        // Each batch blocks all requests, and the default of 1,000 revisions takes seconds if they are large.
        self.flag("compaction-batch-limit", 100);
        self.settings.routes = record.state.routes(id);
        let former = record.state.stale_addresses(self.member).map(|it| it.ip);
        let hosts = Vec::from_iter(
            [ip, Ipv4Addr::LOCALHOST]
                .into_iter()
                .chain(former)
                .map(|it| it.to_string()),
        );
        let identity = trust.issuer.server(
            &name,
            &Vec::from_iter(hosts.iter().map(String::as_str)),
            record.expires_at(),
        )?;
        for prefix in ["", "peer-"] {
            self.identity(&format!("{prefix}cert-file"), &format!("{prefix}key-file"), &identity);
            self.file(&format!("{prefix}trusted-ca-file"), &trust.bundle);
            self.flag(&format!("{prefix}client-cert-auth"), true);
        }
        self.settings.data = Some(Data { dir, origin });
        // A restart does not free any space.
        self.settings.health_url = "http://127.0.0.1:2381/health?exclude=NOSPACE".to_owned();
        Ok(())
    }

    fn api_server(&mut self) -> Result<()> {
        let (Record { spec, api_names, .. }, expires_at) = (self.record, self.record.expires_at());
        let (secrets, serving) = (self.keys.signer, &self.keys.server_signer.kubernetes);
        let (ip, service) = (self.member.ip.to_string(), spec.service_cidr.host(1).to_string());
        let full_name = "kubernetes.default.svc.cluster.local";
        let mut hosts = vec![
            API_NAME,
            "kubernetes.default",
            "kubernetes.default.svc",
            full_name,
            "127.0.0.1",
            &ip,
            &service,
        ];
        hosts.extend(api_names.iter().map(String::as_str));
        let server = serving.server("kube-apiserver", &hosts, expires_at)?;
        self.identity("tls-cert-file", "tls-private-key-file", &server);
        self.file("client-ca-file", &self.keys.trust(|it| &it.kubernetes).bundle);
        self.flag("advertise-address", &ip);
        self.flag("secure-port", API_PORT);
        self.flag("allow-privileged", true);
        self.authorize();
        self.flag("enable-admission-plugins", "NodeRestriction");
        self.limit_load();
        self.flag("enable-bootstrap-token-auth", true);
        self.flag("service-cluster-ip-range", spec.service_cidr);

        self.flag("etcd-servers", format!("https://{ip}:{CLIENT_PORT}"));
        self.file("etcd-cafile", &self.keys.trust(|it| &it.etcd).bundle);
        self.identity(
            "etcd-certfile",
            "etcd-keyfile",
            &secrets.etcd.client("kube-apiserver-etcd-client", None, expires_at)?,
        );

        let kubelet = serving.client("kube-apiserver-kubelet-client", Some(crate::pki::ADMINS), expires_at)?;
        self.identity("kubelet-client-certificate", "kubelet-client-key", &kubelet);
        if self.record.verifies_kubelets() {
            self.file(
                "kubelet-certificate-authority",
                &self.keys.trust(|it| &it.kubernetes).bundle,
            );
        }
        self.flag("kubelet-preferred-address-types", "InternalIP,ExternalIP,Hostname");

        let proxy = secrets.front_proxy.client("front-proxy-client", None, expires_at)?;
        self.identity("proxy-client-cert-file", "proxy-client-key-file", &proxy);
        self.file(
            "requestheader-client-ca-file",
            &self.keys.trust(|it| &it.front_proxy).bundle,
        );
        self.flag("requestheader-allowed-names", "front-proxy-client");
        self.flag("requestheader-extra-headers-prefix", "X-Remote-Extra-");
        self.flag("requestheader-group-headers", "X-Remote-Group");
        self.flag("requestheader-username-headers", "X-Remote-User");

        self.flag("service-account-issuer", format!("https://{full_name}"));
        let mut public_keys = String::new();
        for key in self.keys.accepted(|it| &it.service_account_key) {
            public_keys += &crate::pki::public_key(key)?;
        }
        self.file("service-account-key-file", &public_keys);
        self.file("service-account-signing-key-file", &secrets.service_account_key);

        self.flag("service-node-port-range", crate::NODE_PORTS);
        // kube-proxy is absent while this host's node is replaced.
        self.flag("enable-aggregator-routing", true);
        // The forwarders notice the shutdown before connections are refused, and watches do not delay it.
        self.flag("shutdown-delay-duration", "2s");
        self.flag("shutdown-send-retry-after", true);
        // Whoever may browse etcd's sandbox can download its data.
        let keys = self.record.encryption_keys().into_iter();
        let keys =
            Value::from_iter(keys.map(|(name, key)| json!({"name": name, "secret": BASE64_STANDARD.encode(key.0)})));
        let encryption = json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": [{"secretbox": {"keys": keys}}]}],
        });
        self.file("encryption-provider-config", &encryption.to_string());
        // It outlasts the other certificates, or their expiry would also restart the API server again and again.
        let probe = secrets.kubernetes.probe(expires_at + spec.certificate_seconds)?;
        self.settings.health_user = Some(probe.user());
        self.settings.health_url = format!("https://127.0.0.1:{API_PORT}/readyz");
        Ok(())
    }

    fn authorize(&mut self) {
        const KUBECONFIG: &str = "revoked-nodes.kubeconfig";
        let kubeconfig = self.kubeconfig_at(authorization::REJECTING_SERVER.to_owned(), &json!({}));
        self.settings.files.insert(KUBECONFIG.to_owned(), kubeconfig);
        let path = self.settings.private_dir.join(KUBECONFIG).display().to_string();
        let configuration = authorization::configuration(&self.record.spec, &self.record.lockout, &path);
        self.file("authorization-config", &configuration.to_string());
    }

    /// Makes the API server queue or reject what the member cannot bear.
    fn limit_load(&mut self) {
        const ADMISSION_CONFIG: &str = "admission-control-config-file";
        let size = self.member.size;
        self.flag("max-requests-inflight", size.requests_in_flight());
        self.flag("max-mutating-requests-inflight", size.requests_in_flight() / 2);
        self.settings.restart_mb = Some(size.api_restart_mb());
        // The operator's file would replace this one, and the plugin does not start without its part.
        if !self.operator_values(ADMISSION_CONFIG).is_empty()
            || self.operator_lists("disable-admission-plugins", "EventRateLimit")
        {
            return;
        }
        let limit = |kind, qps: u64| json!({"type": kind, "qps": qps, "burst": 100 * qps});
        let rate = size.events_per_second(self.record.quota_share);
        let configuration = json!({
            "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1",
            "kind": "Configuration",
            "limits": [limit("Server", rate), limit("Namespace", rate / 2)],
        });
        let admission = json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "AdmissionConfiguration",
            "plugins": [{"name": "EventRateLimit", "configuration": configuration}],
        });
        self.flag("enable-admission-plugins", "EventRateLimit");
        self.file(ADMISSION_CONFIG, &admission.to_string());
    }

    /// What kube-controller-manager and kube-scheduler have in common. Returns the kubeconfig's path.
    fn controller(&mut self, component: Component, port: u16) -> Result<String> {
        let kubeconfig = self.kubeconfig(&format!("system:{component}"))?;
        self.flag("authentication-kubeconfig", &kubeconfig);
        self.flag("authorization-kubeconfig", &kubeconfig);
        self.flag("bind-address", "127.0.0.1");
        self.flag("leader-elect", true);
        self.settings.health_url = format!("https://127.0.0.1:{port}/healthz");
        Ok(kubeconfig)
    }

    fn controller_manager(&mut self) -> Result<()> {
        let (spec, secrets) = (&self.record.spec, self.keys.signer);
        self.controller(Component::ControllerManager, 10257)?;
        self.flag("allocate-node-cidrs", true);
        self.flag("cluster-cidr", spec.pod_cidr);
        self.flag("service-cluster-ip-range", spec.service_cidr);
        self.flag("cluster-name", &spec.name);
        self.flag("controllers", "*,bootstrapsigner,tokencleaner");
        self.flag("use-service-account-credentials", true);
        self.file("client-ca-file", &self.keys.trust(|it| &it.kubernetes).bundle);
        self.file("root-ca-file", &self.keys.trust(|it| &it.kubernetes).bundle);
        self.file(
            "requestheader-client-ca-file",
            &self.keys.trust(|it| &it.front_proxy).bundle,
        );
        self.identity(
            "cluster-signing-cert-file",
            "cluster-signing-key-file",
            &secrets.kubernetes.identity,
        );
        self.file("service-account-private-key-file", &secrets.service_account_key);
        // It creates this directory, by default below the host's /usr.
        self.flag("flex-volume-plugin-dir", "volume-plugins");
        Ok(())
    }

    fn scheduler(&mut self) -> Result<()> {
        let kubeconfig = self.controller(Component::Scheduler, 10259)?;
        let mut config: Value = serde_saphyr::from_str(SCHEDULER_CONFIG)?;
        config["clientConnection"]["kubeconfig"] = kubeconfig.into();
        // It ignores these flags if it has a file, but still rejects invalid values.
        for (flag, field) in [
            ("profiling", "enableProfiling"),
            ("contention-profiling", "enableContentionProfiling"),
        ] {
            if let Some(value) = self.operator_values(flag).last() {
                config[field] = overrides::is_true(value).into();
            }
        }
        for (flag, field) in [
            ("kube-api-qps", "qps"),
            ("kube-api-burst", "burst"),
            ("kube-api-content-type", "contentType"),
        ] {
            if let Some(value) = self.operator_values(flag).last() {
                config["clientConnection"][field] = value.parse().unwrap_or(json!(value));
            }
        }
        self.file("config", &config.to_string());
        Ok(())
    }

    fn framework(&mut self, config: &Config) -> Result<()> {
        let (spec, ip) = (&self.record.spec, self.member.ip);
        let dir = self.settings.private_dir.display().to_string();
        self.settings.program.clone_from(&config.executor);
        self.settings.files.clone_from(&config.framework_files);
        // A variable, because an agent's binary may be of a release without that flag.
        self.settings
            .files
            .insert("members".to_owned(), config.masters.memory());
        self.settings
            .environment
            .insert("MESOS_MEMBERS_FILE".to_owned(), format!("{dir}/members"));
        self.settings.arguments = ["kubernetes", "--nodes=kubelets", "--managed"]
            .map(str::to_owned)
            .into();
        self.settings
            .arguments
            .extend(config.framework_flags.iter().map(|flag| flag.replace("{dir}", &dir)));
        self.kubeconfig("system:serviceaccount:kube-system:mesoraft-kubernetes")?;
        let (id, secret) = self.record.bootstrap_token();
        let bootstrap = self.kubeconfig_at(NODE_PROXY.to_owned(), &json!({"token": format!("{id}.{secret}")}));
        self.file("bootstrap_kubeconfig", &bootstrap);
        self.flag("name", format!("kubernetes-{}", spec.name));
        self.flag("ip", ip);
        self.flag("roles", spec.roles.join(","));
        self.flag("executor", &config.executor);
        self.flag("cluster_dns", spec.service_cidr.host(10));
        self.flag(
            "failover_timeout",
            format!("{}secs", super::subscription::FAILOVER_SECONDS),
        );
        if !spec.attributes.is_empty() {
            let attributes = spec.attributes.iter().map(|(name, value)| format!("{name}:{value}"));
            self.flag("attributes", attributes.collect::<Vec<_>>().join(";"));
        }
        if let Some(text) = &spec.kubelet_config {
            self.file("kubelet_config", text);
        }
        self.flag("kube_proxy_flag", format!("--cluster-cidr={}", spec.pod_cidr));
        for flag in spec.flags.get(KUBE_PROXY).into_iter().flatten() {
            self.flag("kube_proxy_flag", flag);
        }
        for flag in spec.flags.get(KUBELET).into_iter().flatten() {
            self.flag("kubelet_flag", flag);
        }
        // Not a flag, which a framework of 0.4.0 would reject.
        self.settings
            .environment
            .insert("MESORAFT_PROGRAMS_URL".to_owned(), config.base_url());
        self.settings.health_url = format!("http://{ip}:10255/health");
        Ok(())
    }
}
