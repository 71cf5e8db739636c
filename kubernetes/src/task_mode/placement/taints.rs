//! Cordons, taints and tolerations.

use k8s_openapi::api::core::v1::{Node, Pod, Taint, Toleration};

use super::Unfit;

/// Whether the pod may be placed in spite of what keeps others away from the node.
pub(super) fn tolerated(pod: &Pod, node: &Node) -> Result<(), Unfit> {
    let Some(spec) = &node.spec else { return Ok(()) };
    let tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    let tolerations: Vec<&Toleration> = tolerations.collect();
    let is_tolerated = |taint: &Taint| tolerations.iter().any(|toleration| tolerates(toleration, taint));
    let cordon = Taint {
        key: "node.kubernetes.io/unschedulable".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    if spec.unschedulable == Some(true) && !is_tolerated(&cordon) {
        return Err(Unfit::Cordoned);
    }
    let mut taints = spec.taints.iter().flatten();
    match taints.find(|taint| taint.effect != "PreferNoSchedule" && !is_tolerated(taint)) {
        Some(taint) if taint.key == cordon.key => Err(Unfit::Cordoned),
        Some(taint) => Err(Unfit::Tainted(taint.key.clone())),
        None => Ok(()),
    }
}

fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let has_effect = given(&toleration.effect).is_none_or(|effect| effect == taint.effect);
    let has_key = given(&toleration.key).is_none_or(|key| key == taint.key);
    let exists = toleration.operator.as_deref() == Some("Exists");
    let has_value = exists || given(&toleration.value) == given(&taint.value);
    has_effect && has_key && has_value && (exists || given(&toleration.key).is_some())
}
