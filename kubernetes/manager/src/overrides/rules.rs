//! What an operator may do with each flag that the manager sets or depends on. All other flags are passed on.

use self::Rule::{Excludes, Free, Includes, Reserved, Storage, True};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rule {
    /// The operator's value replaces the manager's, or is merged with it.
    Free,
    Reserved,
    /// Reserved. A cluster that has it from an earlier release needs it to read its data.
    Storage,
    True,
    /// A list that needs one of these items.
    Includes(&'static [&'static str]),
    Excludes(&'static [&'static str]),
}

/// Names separated by spaces, of which a final `*` matches anything; the rule; and the reason with the alternative.
/// The first match applies.
pub(super) type Row = (&'static str, Rule, &'static str);

const KEYS: &str = "the manager issues and renews these keys; replace them with `mesoraft kubernetes rotate`";
const ADDRESS: &str = "the other programs depend on this address; restrict access with a firewall";
const SERVICES: &str = "all programs must agree on it; use --service_cidr";
const SINGLE_FLAGS: &str = "a file would replace the manager's settings; give each setting as a --flag";
const LOCAL_API: &str =
    "it must use this cluster's API server, with credentials that are renewed; change permissions with RBAC";

const ETCD: &[Row] = &[
    (
        "data-dir wal-dir",
        Storage,
        "the data must be on the member's volume; mount another disk at the agent's --work_dir",
    ),
    (
        "name initial-cluster* initial-advertise-peer-urls discovery* force-new-cluster",
        Reserved,
        "the manager controls etcd's membership; use --members, or `mesoraft kubernetes rebuild`",
    ),
    (
        "listen-peer-urls listen-client* advertise-client-urls",
        Reserved,
        ADDRESS,
    ),
    (
        "client-cert-auth peer-client-cert-auth strict-reconfig-check enable-grpc-gateway",
        True,
        "the manager relies on it; for a copy of the data, use `mesoraft kubernetes backup`",
    ),
    (
        "cert-file key-file trusted-ca-file client-cert-* client-key-file",
        Reserved,
        KEYS,
    ),
    (
        "peer-cert-* peer-key-file peer-trusted-ca-file peer-client-*",
        Reserved,
        KEYS,
    ),
    ("config-file", Reserved, SINGLE_FLAGS),
    (
        "listen-metrics-urls",
        Includes(&["http://127.0.0.1:2381", "http://0.0.0.0:2381"]),
        "the health check uses it",
    ),
    (
        "feature-gates watch-progress-notify-interval quota-backend-bytes snapshot-* compaction-batch-limit",
        Free,
        "",
    ),
];

const API_SERVER: &[Row] = &[
    (
        "encryption-provider-config",
        Storage,
        "Secrets are already encrypted, and another file would make them unreadable; replace the key with \
         `mesoraft kubernetes rotate --keys=secrets`",
    ),
    (
        "etcd-servers* etcd-prefix",
        Storage,
        "the existing objects would disappear; size the cluster's etcd with --member_memory and --member_disk",
    ),
    (
        "tls-cert-file tls-private-key-file",
        Reserved,
        "nodes and pods trust only the cluster's authority; add a certificate with --tls-sni-cert-key",
    ),
    (
        "client-ca-file",
        Reserved,
        "nodes and controllers would be locked out; use `mesoraft kubernetes kubeconfig --user`, or OpenID Connect",
    ),
    (
        "etcd-cafile etcd-certfile etcd-keyfile kubelet-client-* proxy-client-*",
        Reserved,
        KEYS,
    ),
    ("requestheader-client-ca-file service-account-signing-*", Reserved, KEYS),
    ("advertise-address secure-port", Reserved, ADDRESS),
    ("bind-address", Includes(&["0.0.0.0", "::"]), ADDRESS),
    ("service-cluster-ip-range", Reserved, SERVICES),
    (
        "service-account-issuer",
        Reserved,
        "tokens would keep the first issuer; give their verifier the keys from /openid/v1/jwks",
    ),
    (
        "api-audiences",
        Includes(&["https://kubernetes.default.svc.cluster.local"]),
        "the tokens of running pods have that audience",
    ),
    (
        "authorization-config",
        Reserved,
        "nodes and controllers need Node and RBAC; add a mode with --authorization-mode",
    ),
    (
        "disable-admission-plugins",
        Excludes(&["NodeRestriction", "ServiceAccount"]),
        "nodes and add-ons depend on them",
    ),
    (
        "enable-bootstrap-token-auth",
        True,
        "nodes join with a token; shorten its life with --certificate_lifetime",
    ),
    (
        "kubelet-preferred-address-types",
        Reserved,
        "the agent's address always comes first; change the agent's --ip",
    ),
    (
        "authorization-mode enable-admission-plugins admission-control-config-file allow-privileged",
        Free,
        "",
    ),
    (
        "requestheader-* service-account-key-file service-node-port-range enable-aggregator-routing",
        Free,
        "",
    ),
    (
        "max-requests-inflight max-mutating-requests-inflight shutdown-* kubelet-certificate-authority",
        Free,
        "",
    ),
];

const CONTROLLERS: &[Row] = &[
    (
        "kubeconfig master authentication-kubeconfig authorization-kubeconfig",
        Reserved,
        LOCAL_API,
    ),
    ("secure-port", Reserved, ADDRESS),
    (
        "bind-address",
        Includes(&["127.0.0.1", "0.0.0.0", "::"]),
        "the health check uses it",
    ),
    (
        "leader-elect",
        True,
        "the instances on several members would all act; tune --leader-elect-lease-duration",
    ),
];

const CONTROLLER_MANAGER: &[Row] = &[
    (
        "cluster-cidr",
        Reserved,
        "all programs must agree on it; use --pod_cidr",
    ),
    ("service-cluster-ip-range", Reserved, SERVICES),
    (
        "allocate-node-cidrs",
        True,
        "flannel needs the subnets, and other pod networks can ignore them",
    ),
    (
        "use-service-account-credentials",
        True,
        "the controllers' permissions are bound to their accounts",
    ),
    (
        "controllers",
        Excludes(&[
            "-csrsigning",
            "-certificatesigningrequest-signing-controller",
            "-csrapproving",
            "-certificatesigningrequest-approving-controller",
            "-nodeipam",
            "-node-ipam-controller",
            "-bootstrapsigner",
            "-bootstrap-signer-controller",
            "-tokencleaner",
            "-token-cleaner-controller",
        ]),
        "nodes need them to join",
    ),
    ("cluster-name cluster-signing-duration flex-volume-plugin-dir", Free, ""),
    (
        "client-ca-file root-ca-file requestheader-client-ca-file",
        Reserved,
        KEYS,
    ),
    ("cluster-signing-* service-account-private-key-file", Reserved, KEYS),
];

const SCHEDULER: &[Row] = &[(
    "config write-config-to",
    Reserved,
    "the manager's file has the extender through which pods get their resources from Mesos; use single flags, and the \
     pods' affinities and topology spread constraints",
)];

const FRAMEWORK: &[Row] = &[
    (
        "name roles attributes kubelet-config",
        Reserved,
        "it is a setting of the cluster; give it without --flag",
    ),
    (
        "kubelet-flag kube-proxy-flag cluster-dns",
        Reserved,
        "it is a setting of the nodes; use --flag=kubelet= or --flag=kube-proxy=",
    ),
    (
        "kubelet",
        Reserved,
        "the manager supplies the kubelet; use --version, or the managers' --mirror",
    ),
    (
        "master executor",
        Reserved,
        "it follows the managers' flag of that name; change it there",
    ),
    ("kubeconfig bootstrap-kubeconfig namespace", Reserved, LOCAL_API),
    ("ip extender-port status-port", Reserved, ADDRESS),
    (
        "nodes managed failover-timeout",
        Reserved,
        "a managed cluster has kubelets, and only `delete` ends it; otherwise run `mesoraft kubernetes` yourself",
    ),
];

/// `kubernetes::check_kubelet_flag` has those that apply without a manager too.
const KUBELET: &[Row] = &[
    ("client-ca-file", Reserved, KEYS),
    (
        "rotate-certificates",
        True,
        "a node would fail when its certificate expires",
    ),
];

const KUBE_PROXY: &[Row] = &[
    ("kubeconfig master", Reserved, LOCAL_API),
    (
        "hostname-override bind-address",
        Reserved,
        "each node has its own; use the agents' --hostname and --ip",
    ),
    ("config write-config-to", Reserved, SINGLE_FLAGS),
];

/// The fields of `--kubelet_config` by JSON pointer, with their only valid value.
pub(super) const KUBELET_FIELDS: [(&str, &str, &str); 6] = [
    (
        "/cgroupDriver",
        "",
        "each kubelet gets the driver of its containerd; set SystemdCgroup there",
    ),
    (
        "/cgroupRoot",
        "",
        "pods must run in the cgroup that Mesos accounts for; limit them with the agents' --resources",
    ),
    (
        "/cgroupsPerQOS",
        "true",
        "the pods' memory limits depend on it; remove the field",
    ),
    (
        "/containerRuntimeEndpoint",
        "",
        "the node executor also uses the runtime; use --flag=framework=--runtime_socket=",
    ),
    (
        "/authentication/x509/clientCAFile",
        "/var/lib/mesoraft-node/ca.crt",
        KEYS,
    ),
    (
        "/rotateCertificates",
        "true",
        "a node would fail when its certificate expires; remove the field",
    ),
];

pub(super) fn find(program: &str, name: &str) -> Option<&'static Row> {
    let tables: &[&[Row]] = match program {
        "etcd" => &[ETCD],
        "kube-apiserver" => &[API_SERVER],
        "kube-controller-manager" => &[CONTROLLERS, CONTROLLER_MANAGER],
        "kube-scheduler" => &[CONTROLLERS, SCHEDULER],
        "framework" => &[FRAMEWORK],
        "kubelet" => &[KUBELET],
        "kube-proxy" => &[KUBE_PROXY],
        _ => &[],
    };
    let matches = |pattern: &str| {
        pattern
            .strip_suffix('*')
            .map_or(pattern == name, |prefix| name.starts_with(prefix))
    };
    tables
        .iter()
        .copied()
        .flatten()
        .find(|(names, ..)| names.split(' ').any(matches))
}
