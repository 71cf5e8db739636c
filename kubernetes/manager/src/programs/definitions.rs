//! The CustomResourceDefinitions of the Gateway API's standard channel. Their project publishes no checksums.

use super::layout::Artifact;

/// The version that the Traefik of `addons/ingress.yaml` is built with.
const FOLDER: &str = "raw.githubusercontent.com/kubernetes-sigs/gateway-api/v1.5.1/config/crd/standard";
const GROUP: &str = "gateway.networking.k8s.io";

pub(crate) struct Definition {
    plural: &'static str,
    pub(crate) sha256: &'static str,
}

#[rustfmt::skip]
pub(crate) const DEFINITIONS: [Definition; 8] = [
    Definition { plural: "backendtlspolicies", sha256: "9b8818172153d72f9c84032db0be0a4a657277d13f5bbc22226ad9481ff57971" },
    Definition { plural: "gatewayclasses", sha256: "234ad4b2757ee1b3596a4187bb98df071c5bbdd9e1806f692f2dbf8387e6bef4" },
    Definition { plural: "gateways", sha256: "7416e8300eb4d8c0a71a23445609075bbacbe8bc80104584b019cfe1ebe77c31" },
    Definition { plural: "grpcroutes", sha256: "979f4125d44d3df24659ba00d1d04ff8e76c45423193e8aae82dd5810d7827df" },
    Definition { plural: "httproutes", sha256: "682203b109baecb18d38073a578f7bc2c17d22fe9b0c27bf030850abe014c370" },
    Definition { plural: "listenersets", sha256: "9221468d19fdfbb0026113b1ef64abac64f27607975aff2410361b8b38f0e0bb" },
    Definition { plural: "referencegrants", sha256: "a8902c486eed0b7339f5bb8a476ccaba0918eb038048402bdc01cbb69b0fbb51" },
    Definition { plural: "tlsroutes", sha256: "818e4827c469a40e2527a2851591e656782c50fea8dd44812c900d219da09345" },
];

impl Definition {
    /// That of the object.
    pub(crate) fn name(&self) -> String {
        format!("{}.{GROUP}", self.plural)
    }

    pub(super) fn artifact(&self) -> Artifact {
        Artifact::new(FOLDER.to_owned(), format!("{GROUP}_{}.yaml", self.plural))
    }
}
