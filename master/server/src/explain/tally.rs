//! Counts all rows of an explanation by their reason, and keeps only those that can be on the page that is asked for.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use master_core::Registry;

use super::wording::Row;
use super::{Question, Reason};

pub(super) struct Tally<'a> {
    registry: &'a Registry,
    question: &'a Question,
    groups: BTreeMap<Reason, Group<'a>>,
}

#[derive(Default)]
struct Group<'a> {
    count: usize,
    first: Vec<Row<'a>>,
}

impl<'a> Tally<'a> {
    pub(super) fn new(registry: &'a Registry, question: &'a Question) -> Self {
        Tally {
            registry,
            question,
            groups: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, row: Row<'a>) {
        let group = self.groups.entry(row.reason(self.registry)).or_default();
        group.count += 1;
        if group.count <= self.question.offset.saturating_add(self.question.limit) {
            group.first.push(row);
        }
    }

    /// The most frequent reason first.
    pub(super) fn counts(&self) -> Vec<(Reason, usize)> {
        let mut counts = Vec::from_iter(self.groups.iter().map(|(reason, group)| (*reason, group.count)));
        counts.sort_by_key(|(_, count)| Reverse(*count));
        counts
    }

    /// Rows on all pages.
    pub(super) fn listed(&self) -> usize {
        self.listed_groups().map(|group| group.count).sum()
    }

    /// The closest first. A group that has left rows out reaches to the end of the page by itself.
    pub(super) fn page(&self) -> impl Iterator<Item = &Row<'a>> {
        let rows = self.listed_groups().flat_map(|group| &group.first);
        rows.skip(self.question.offset).take(self.question.limit)
    }

    fn listed_groups(&self) -> impl Iterator<Item = &Group<'a>> {
        let is_listed = |reason: &Reason| self.question.reason.is_none_or(|wanted| wanted == *reason);
        let groups = self.groups.iter().filter(move |(reason, _)| is_listed(reason));
        groups.map(|(_, group)| group)
    }
}
