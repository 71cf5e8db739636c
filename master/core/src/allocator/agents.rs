//! The books of one agent: what it has, who holds what of it, who refused it.
//!
//! Never hands anything out itself; `available` is always the total less everything held, offered or used.

use super::facts::AgentFacts;
use super::filters::AgentFilters;
use crate::ids::AgentId;
use crate::resources::Resources;
use std::collections::BTreeMap;

/// What one framework holds of an agent; every resource carries its allocation role.
#[derive(Clone, Debug, Default)]
pub(super) struct Held {
    pub(super) offered: Resources,
    pub(super) used: Resources,
}

impl Held {
    pub(super) fn all(&self) -> Resources {
        let mut all = self.used.clone();
        all.add(&self.offered);
        all
    }
}

/// The resources that nearly every question is about.
const USUAL: [&str; 4] = ["cpus", "mem", "disk", "gpus"];

/// Their sums in a list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct UsualSums([i64; USUAL.len()]);

impl UsualSums {
    fn of(resources: &Resources) -> Self {
        UsualSums(USUAL.map(|name| resources.scalar(name)))
    }

    fn get(&self, name: &str) -> Option<i64> {
        let place = USUAL.iter().position(|usual| *usual == name)?;
        Some(self.0[place])
    }
}

/// What follows from an agent's lists, kept beside them: a look at every agent would otherwise spend its time waiting for memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Outline {
    total: UsualSums,
    available: UsualSums,
    has_reservations: bool,
    /// Stays true when a launch uses up the last offer, until the next count.
    may_have_offers: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub(super) id: AgentId,
    pub(super) facts: AgentFacts,
    pub(super) active: bool,
    pub(super) total: Resources,
    /// By framework number; frameworks that are not (or no longer) known hold what they use all the same.
    pub(super) held: BTreeMap<u32, Held>,
    pub(super) available: Resources,
    /// Nothing available is reserved, revocable or shared: every role may be offered the same.
    pub(super) plain: bool,
    pub(super) has_gpus: bool,
    pub(super) filters: AgentFilters,
    /// Slots that cannot be offered what is available now; see [`Blocked`].
    pub(super) blocked: Blocked,
    /// The slots that have declined it in its present [round](super::rounds).
    pub(super) declined_by: SlotSet,
    outline: Outline,
}

impl Agent {
    pub(super) fn new(id: AgentId, facts: AgentFacts, total: Resources) -> Self {
        let mut agent = Agent {
            id,
            facts,
            active: true,
            total,
            held: BTreeMap::new(),
            available: Resources::new(),
            plain: true,
            has_gpus: false,
            filters: AgentFilters::default(),
            blocked: Blocked::default(),
            declined_by: SlotSet::default(),
            outline: Outline::default(),
        };
        agent.recompute();
        agent
    }

    /// The total less what is held. Shared volumes stay available while they are held.
    pub(super) fn compute_available(&self) -> Resources {
        let mut available = self.total.clone();
        for held in self.held.values() {
            for part in [&held.used, &held.offered] {
                // What is held beyond the total (an agent that shrank) leaves nothing available of that kind.
                available.take_available(&exclusively(part).unallocated());
            }
        }
        available
    }

    /// Brings what follows from `total` and `held` up to date, after either grew or shrank.
    pub(super) fn recompute(&mut self) {
        self.available = self.compute_available();
        self.outline = self.compute_outline();
        self.has_gpus = self.in_total("gpus") > 0;
        self.note_available();
        self.blocked.clear();
    }

    /// Takes an offer out of what is available.
    pub(super) fn take(&mut self, offer: &Resources) {
        if self.plain {
            self.available.take_available(offer);
        } else {
            self.available.take_available(&exclusively(offer));
            self.note_available();
        }
        self.outline.available = UsualSums::of(&self.available);
        self.outline.may_have_offers = true;
    }

    /// Thousandths of a resource that it has.
    pub(super) fn in_total(&self, name: &str) -> i64 {
        self.outline
            .total
            .get(name)
            .unwrap_or_else(|| self.total.quantity(name))
    }

    /// Thousandths of a resource that are available.
    pub(super) fn free(&self, name: &str) -> i64 {
        let usual = self.outline.available.get(name);
        usual.unwrap_or_else(|| self.available.quantity(name))
    }

    pub(super) fn has_reservations(&self) -> bool {
        self.outline.has_reservations
    }

    /// What is offered, by framework number.
    pub(super) fn offers(&self) -> impl Iterator<Item = (u32, &Resources)> {
        let held = self.outline.may_have_offers.then_some(&self.held).into_iter().flatten();
        held.map(|(framework, held)| (*framework, &held.offered))
            .filter(|(_, offered)| !offered.is_empty())
    }

    /// Whether the outline tells what the lists do.
    pub(super) fn is_outlined(&self) -> bool {
        let mut expected = self.compute_outline();
        expected.may_have_offers |= self.outline.may_have_offers;
        self.outline == expected
    }

    fn compute_outline(&self) -> Outline {
        Outline {
            total: UsualSums::of(&self.total),
            available: UsualSums::of(&self.available),
            has_reservations: self.total.iter().any(|entry| entry.kind().reservation_role().is_some()),
            may_have_offers: self.held.values().any(|held| !held.offered.is_empty()),
        }
    }

    fn note_available(&mut self) {
        self.plain = self.available.iter().all(|entry| {
            let kind = entry.kind();
            kind.reservations().is_empty() && !kind.is_revocable() && !kind.is_shared()
        });
    }
}

/// The part that nobody else can have at the same time.
pub(super) fn exclusively(resources: &Resources) -> Resources {
    if resources.iter().any(|entry| entry.kind().is_shared()) {
        resources.filter(|entry| !entry.kind().is_shared())
    } else {
        resources.clone()
    }
}

/// Slot numbers, one bit each.
#[derive(Clone, Debug, Default)]
pub(super) struct SlotSet(Vec<u64>);

impl SlotSet {
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    pub(super) fn contains(&self, slot: u32) -> bool {
        let word = self.0.get(slot as usize / 64);
        word.is_some_and(|word| word >> (slot % 64) & 1 == 1)
    }

    pub(super) fn insert(&mut self, slot: u32) {
        let word = slot as usize / 64;
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        self.0[word] |= 1 << (slot % 64);
    }

    fn remove(&mut self, slot: u32) {
        if let Some(word) = self.0.get_mut(slot as usize / 64) {
            *word &= !(1 << (slot % 64));
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

/// A set of slots, and whether it is known to hold every listed one. A slot is in it when it was found that it cannot be offered what the agent has; that
/// stays true while the available resources only shrink, so each pair is looked at once, not in every run.
#[derive(Clone, Debug, Default)]
pub(super) struct Blocked {
    slots: SlotSet,
    /// The listing (see `Allocator::listing`) all of whose slots are in the set.
    covers: Option<u64>,
}

impl Blocked {
    pub(super) fn contains(&self, slot: u32) -> bool {
        self.slots.contains(slot)
    }

    pub(super) fn insert(&mut self, slot: u32) {
        self.slots.insert(slot);
    }

    /// Every slot listed at that time is in the set.
    pub(super) fn cover(&mut self, listing: u64) {
        self.covers = Some(listing);
    }

    pub(super) fn covers(&self, listing: u64) -> bool {
        self.covers == Some(listing)
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.covers = None;
        self.slots.remove(slot);
    }

    pub(super) fn clear(&mut self) {
        self.covers = None;
        self.slots.clear();
    }
}
