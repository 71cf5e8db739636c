//! Different descriptions of the same resource.
//!
//! Mesos ignores a volume's `volume` (path and mode) and `persistence.principal`, and the order of labels. A [`Kind`]
//! includes them, and its stored form cannot change. So a request is translated to the descriptions that the agent's
//! resources have before any arithmetic.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use proto::v1::resource::reservation_info;
use proto::v1::{self, volume};

use super::Resources;
use super::kind::{Detail, Kind, Name, Reservation};

/// The descriptions used in a list of resources. Indexed on first need, which most launches do not have.
#[derive(Debug)]
pub struct Descriptions<'a> {
    known: &'a Resources,
    details: OnceCell<BTreeMap<(Name, Detail), &'a Kind>>,
    reservations: OnceCell<BTreeMap<Reservation, Vec<&'a Reservation>>>,
}

impl<'a> Descriptions<'a> {
    /// The descriptions in `known`.
    pub fn of(known: &'a Resources) -> Self {
        Descriptions {
            known,
            details: OnceCell::new(),
            reservations: OnceCell::new(),
        }
    }

    /// The same resources with the known descriptions; `None` if that changes nothing.
    pub fn translate(&self, resources: &Resources) -> Option<Resources> {
        resources.iter().find_map(|entry| self.replacement(&entry.kind))?;
        Some(resources.map_kinds(|kind| {
            if let Some(known) = self.replacement(kind) {
                kind.detail.clone_from(&known.detail);
            }
        }))
    }

    /// Puts the labels of an upgraded resource's reservations in the order of the known ones.
    pub fn translate_labels(&self, resource: &mut v1::Resource) {
        for info in resource.reservations.iter_mut().filter(|info| info.labels.is_some()) {
            let written = Reservation::from_proto(
                info.r#type() == reservation_info::Type::Dynamic,
                info.role(),
                Some(info),
            );
            if let Some(known) = self.reservations().get(&written.with_sorted_labels())
                && !known.contains(&&written)
                && let Some(first) = known.first()
            {
                info.labels = first.labels();
            }
        }
    }

    /// Gives the volume of an operation the path and principal that it was created with. One that validation has to
    /// reject stays as it is.
    pub fn translate_volume(&self, resource: &mut v1::Resource) {
        let mount = resource.disk.as_ref().and_then(|disk| disk.volume.as_ref());
        if mount.is_some_and(|mount| mount.mode() == volume::Mode::Rw && mount.host_path.is_none())
            && let Ok(parsed) = Resources::from_proto(std::slice::from_ref(resource))
            && let Some(known) = parsed.iter().find_map(|entry| self.replacement(&entry.kind))
        {
            resource.disk = known.disk();
        }
    }

    /// The known kind that is equivalent to this one, unless this one is known itself.
    fn replacement(&self, kind: &Kind) -> Option<&'a Kind> {
        let detail = kind.detail.as_ref()?;
        let is_known = |kind: &Kind| {
            self.known
                .entries
                .binary_search_by(|entry| entry.kind.cmp(kind))
                .is_ok()
        };
        if is_known(kind) || is_known(&kind.unallocated()) {
            return None;
        }
        let details = self.details.get_or_init(|| {
            let kinds = self.known.iter().map(|entry| &entry.kind);
            kinds
                .filter_map(|kind| Some((identity(kind, kind.detail.as_ref()?), kind)))
                .collect()
        });
        details.get(&identity(kind, detail)).copied()
    }

    fn reservations(&self) -> &BTreeMap<Reservation, Vec<&'a Reservation>> {
        self.reservations.get_or_init(|| {
            let mut index = BTreeMap::<_, Vec<_>>::new();
            for reservation in self.known.iter().flat_map(|entry| entry.kind.reservations()) {
                index
                    .entry(reservation.with_sorted_labels())
                    .or_default()
                    .push(reservation);
            }
            index
        })
    }
}

/// The parts of a kind that Mesos compares, apart from the allocation role.
fn identity(kind: &Kind, detail: &Arc<Detail>) -> (Name, Detail) {
    let mut identity = Detail::clone(detail);
    identity.reservations = detail
        .reservations
        .iter()
        .map(Reservation::with_sorted_labels)
        .collect();
    if let Some(mut disk) = kind.disk() {
        disk.volume = None;
        if let Some(persistence) = &mut disk.persistence {
            persistence.principal = None;
        }
        if let Some(source) = &mut disk.source {
            source.metadata = source.metadata.take().map(sorted_labels);
        }
        identity.set_disk(Some(&disk));
    }
    (kind.name.clone(), identity)
}

/// Whether both have the same principal and labels.
pub fn same_reservation(a: &v1::resource::ReservationInfo, b: &v1::resource::ReservationInfo) -> bool {
    let [ours, theirs] = [a, b].map(|it| sorted_labels(it.labels.clone().unwrap_or_default()));
    a.principal() == b.principal() && ours == theirs
}

/// Labels in a fixed order. A missing value equals an empty one.
pub(super) fn sorted_labels(mut labels: v1::Labels) -> v1::Labels {
    for label in &mut labels.labels {
        label.value.get_or_insert_default();
    }
    labels
        .labels
        .sort_by(|one, other| (&one.key, &one.value).cmp(&(&other.key, &other.value)));
    labels
}
