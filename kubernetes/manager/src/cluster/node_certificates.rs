//! Signs the kubelets' certificates, in place of kube-controller-manager.
//!
//! That one cannot put the epoch into a certificate, by which the API servers tell the holders of one name apart, and it does not
//! approve serving certificates. Only the key and the name of a request are used.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest as Request;
use k8s_openapi::api::core::v1::{Node, Secret};
use k8s_openapi::jiff::SignedDuration;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kubernetes::certificates::Subject;
use kubernetes_api::Wait;
use openssl::nid::Nid;
use openssl::x509::X509Req;
use serde_json::json;

use super::lockout::is_current_token;
use super::rotation::send;
use super::workloads::BOOTSTRAP_GROUP;
use crate::overrides;
use crate::pki::API_NAME;
use crate::record::Record;
use crate::state::Component;

pub(super) const NODE_USER: &str = "system:node:";
/// Followed by [`Lockout::token_replaced_at`](crate::record::lockout::Lockout::token_replaced_at).
pub(super) const EPOCH_GROUP: &str = "mesoraft:epoch:";
/// The annotation of a Node whose kubelet has got a serving certificate.
pub(crate) const CERTIFIED: &str = "mesoraft/serving-certificate";
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client-kubelet";
const SERVING_SIGNER: &str = "kubernetes.io/kubelet-serving";
/// kube-controller-manager's default.
const LIFETIME_SECONDS: u64 = 365 * 24 * 3600;
/// Certificates are backdated by an hour, so a kubelet would renew a much shorter one at once.
const LIFETIME_SECONDS_MIN: u64 = 3600;
/// The status is stored in the masters' log.
const WAITS_MAX: usize = 8;

/// What came of the pending requests.
#[derive(Default)]
pub(super) struct Outcome {
    /// See [`Machines::displaced`](crate::record::lockout::Machines::displaced).
    pub(super) displaced: BTreeMap<String, String>,
    pub(super) waits: Vec<Wait>,
}

pub(super) struct Signer<'a> {
    pub(super) client: &'a Client,
    pub(super) record: &'a Record,
    /// Those of the registered agents, by the names of their Nodes.
    pub(super) addresses: BTreeMap<&'a str, Ipv4Addr>,
}

impl Signer<'_> {
    pub(super) async fn sign_pending(&self) -> Result<Outcome> {
        let (api, mut outcome) = (Api::<Request>::all(self.client.clone()), Outcome::default());
        let serving = overrides::certifies_kubelets(&self.record.spec).then_some(SERVING_SIGNER);
        for signer in [CLIENT_SIGNER].into_iter().chain(serving) {
            let options = ListParams::default()
                .match_any()
                .fields(&format!("spec.signerName={signer}"));
            for request in send(api.list(&options)).await?.into_iter().flatten() {
                let is_decided = request
                    .status
                    .as_ref()
                    .is_some_and(|it| it.conditions.iter().flatten().next().is_some());
                if !is_decided && let Err(error) = self.sign(&api, &request, &mut outcome).await {
                    let subject = format!("the certificate request {}", request.name_any());
                    outcome.waits.push(Wait::new(subject, format!("{error:#}")));
                }
            }
        }
        outcome.waits.truncate(WAITS_MAX);
        Ok(outcome)
    }

    /// Leaves the requests of others, such as an operator's own kubelets, pending.
    async fn sign(&self, api: &Api<Request>, request: &Request, outcome: &mut Outcome) -> Result<()> {
        let (lockout, spec, parsed) = (
            &self.record.lockout,
            &request.spec,
            X509Req::from_pem(&request.spec.request.0)?,
        );
        let user = parsed.subject_name().entries_by_nid(Nid::COMMONNAME).next();
        let user = std::str::from_utf8(user.context("it has no name")?.data().as_slice())?;
        let (name, key) = (
            user.strip_prefix(NODE_USER).context("it is for no node")?,
            parsed.public_key()?,
        );
        let (requester, groups) = (
            spec.username.as_deref().unwrap_or_default(),
            spec.groups.as_deref().unwrap_or_default(),
        );
        let is_serving = spec.signer_name == SERVING_SIGNER;
        let is_entitled = match requester.strip_prefix("system:bootstrap:") {
            Some(id) if !is_serving && groups.iter().any(|it| it == BOOTSTRAP_GROUP) => self.has_token(id).await?,
            _ if requester == user => {
                let epoch = groups.iter().find_map(|it| it.strip_prefix(EPOCH_GROUP)?.parse().ok());
                lockout.revoked.get(name).is_none_or(|it| epoch >= Some(it.epoch))
            }
            _ => return Ok(()),
        };
        if !is_entitled || !parsed.verify(&key)? {
            return decide(
                api,
                request,
                "Denied",
                "its credential has ended, or its signature is wrong",
            )
            .await;
        }
        if requester != user
            && let Some(boot_id) = self.displaced_kubelet(name).await?
        {
            outcome.displaced.insert(name.to_owned(), boot_id);
            return Ok(());
        }
        ensure!(
            !lockout.nodes.contains_key(name) && lockout.is_enforced(name),
            "the API servers have to reject the former certificates of {name} first, and its agent has to be active"
        );
        // The certificate comes before the approval, which would otherwise make kube-controller-manager sign.
        if request.status.as_ref().is_none_or(|it| it.certificate.is_none()) {
            let hosts = if is_serving { self.hosts_of(name)? } else { Vec::new() };
            let subject = Subject {
                name: user,
                groups: &["system:nodes", &format!("{EPOCH_GROUP}{}", lockout.token_replaced_at)],
                hosts: &Vec::from_iter(hosts.iter().map(String::as_str)),
                expires_at: crate::now() + self.lifetime(),
            };
            let certificate = self.record.keyring().signer.kubernetes.certify(&subject, &key)?;
            // A request that has been replaced since the listing has another key.
            let patch = json!({"metadata": {"resourceVersion": request.resource_version()},
                "status": {"certificate": ByteString(certificate.into_bytes())}});
            match api
                .patch_status(&request.name_any(), &PatchParams::default(), &Patch::Merge(patch))
                .await
            {
                Err(kube::Error::Api(status)) if status.code == 409 => return Ok(()),
                patched => patched.map_err(crate::addons::concise)?,
            };
        }
        if is_serving {
            let (nodes, patch) = (
                Api::<Node>::all(self.client.clone()),
                json!({"metadata": {"annotations": {CERTIFIED: ""}}}),
            );
            send(nodes.patch_metadata(name, &PatchParams::default(), &Patch::Merge(patch))).await?;
        }
        decide(api, request, "Approved", "signed by the manager").await
    }

    /// The request may be older than the token's end.
    async fn has_token(&self, id: &str) -> Result<bool> {
        let secrets = Api::<Secret>::namespaced(self.client.clone(), "kube-system");
        let token = send(secrets.get(&format!("bootstrap-token-{id}"))).await?;
        Ok(token.is_some_and(|it| is_current_token(&self.record.lockout, &it)))
    }

    /// The boot id of a kubelet that has had this Node, unless its certificates are revoked or about to end. A machine can be
    /// replaced without ever leaving.
    async fn displaced_kubelet(&self, name: &str) -> Result<Option<String>> {
        let node = send(Api::<Node>::all(self.client.clone()).get(name)).await?;
        let boot_id = node.and_then(|it| Some(it.status?.node_info?.boot_id));
        let revoked = self.record.lockout.revoked.get(name).map(|it| &it.boot_id);
        let is_rotating = self.record.state.rotation.is_some_and(|it| it.keys.authorities);
        Ok(boot_id.filter(|it| !it.is_empty() && Some(it) != revoked && !is_rotating))
    }

    /// A kubelet keeps asking until its certificate has its node's name, which the agent chooses.
    fn hosts_of(&self, name: &str) -> Result<Vec<String>> {
        let address = *self
            .addresses
            .get(name)
            .with_context(|| format!("the agent of {name} is not registered"))?;
        let is_taken = match name.parse::<Ipv4Addr>() {
            Ok(ip) if ip == address => return Ok(vec![name.to_owned()]),
            Ok(ip) => {
                let is_members = self.record.state.active().any(|it| it.ip == ip);
                is_members || ip.is_loopback() || self.record.spec.service_cidr.contains(ip)
            }
            Err(_) => [API_NAME, "kubernetes.default"].contains(&name) || name.split('.').any(|it| it == "svc"),
        };
        if is_taken {
            bail!("a node named {name} could pose as the API or a Service; give its agent another --hostname");
        }
        Ok(vec![address.to_string(), name.to_owned()])
    }

    fn lifetime(&self) -> u64 {
        let given = overrides::values(
            &self.record.spec,
            Component::ControllerManager.name(),
            "cluster-signing-duration",
        );
        let given = given.last().and_then(|it| it.parse::<SignedDuration>().ok());
        given.map_or(LIFETIME_SECONDS, |it| {
            it.as_secs().unsigned_abs().max(LIFETIME_SECONDS_MIN)
        })
    }
}

async fn decide(api: &Api<Request>, request: &Request, verdict: &str, message: &str) -> Result<()> {
    let condition = json!({"type": verdict, "status": "True", "reason": "MesoraftManager", "message": message});
    let patch = Patch::Merge(json!({"metadata": {"uid": request.uid()}, "status": {"conditions": [condition]}}));
    send(api.patch_approval(&request.name_any(), &PatchParams::default(), &patch))
        .await
        .map(drop)
}
