//! A collection of records that keeps their share of the state hash.
//!
//! A table is read like the collection in it. It changes only by [`Table::insert`] and [`Table::remove`], which hash every row
//! that comes or goes, so no caller can forget to. `rows.rs` says which records the rows of each collection are.

mod rows;

use std::ops::Deref;

pub(super) use self::rows::{Agents, CompletedTask, Histories, UnreachableTask};
use super::record::Record;

/// What a collection takes in or gives out in one piece.
pub(super) trait Row: Clone {
    fn into_records(self) -> impl Iterator<Item = Record>;
}

/// A collection of rows.
pub(super) trait Rows {
    fn records(&self) -> impl Iterator<Item = Record>;
}

pub(super) trait Put<R: Row> {
    /// Returns the row that it replaces, or this one if it has no place.
    fn put(&mut self, row: R) -> Option<R>;
}

pub(super) trait Take<Key> {
    type Row: Row;

    fn take(&mut self, key: Key) -> Option<Self::Row>;
}

#[derive(Clone, Debug, Default)]
pub(super) struct Table<C> {
    rows: C,
    /// The wrapping sum over the hashes of its records.
    hash: u128,
}

fn hash_of(row: &impl Row) -> u128 {
    let records = row.clone().into_records();
    records.fold(0, |sum, record| sum.wrapping_add(record.hash()))
}

impl<C> Table<C> {
    /// For the large tables of a snapshot, which several threads have hashed. The snapshot's end confirms the sum.
    pub(super) fn assembled(rows: C, hash: u128) -> Self {
        Table { rows, hash }
    }

    /// Returns the row that it replaces.
    pub(super) fn insert<R: Row>(&mut self, row: R) -> Option<R>
    where
        C: Put<R>,
    {
        self.hash = self.hash.wrapping_add(hash_of(&row));
        let former = self.rows.put(row)?;
        self.hash = self.hash.wrapping_sub(hash_of(&former));
        Some(former)
    }

    pub(super) fn remove<Key>(&mut self, key: Key) -> Option<C::Row>
    where
        C: Take<Key>,
    {
        let row = self.rows.take(key)?;
        self.hash = self.hash.wrapping_sub(hash_of(&row));
        Some(row)
    }
}

impl<C> Deref for Table<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.rows
    }
}

/// A table, whatever its collection.
pub(super) trait AnyTable {
    fn hash(&self) -> u128;

    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_>;
}

impl<C: Rows> AnyTable for Table<C> {
    fn hash(&self) -> u128 {
        self.hash
    }

    fn records(&self) -> Box<dyn Iterator<Item = Record> + '_> {
        Box::new(self.rows.records())
    }
}
