//! A connection to a read-only server without a socket, for tests and the fuzzer.

use bytes::{BufMut, BytesMut};
use tokio::sync::watch;

use super::Store;
use super::client::ClientId;
use super::read_only::ReadOnly;
use super::requests::{Buffers, Next};
use crate::{Limits, Serving, Tree};

pub(crate) struct Session {
    store: Store,
    id: ClientId,
    buffers: Buffers,
    pub(super) serving: watch::Sender<Serving>,
}

impl Session {
    pub(crate) fn new(tree: Tree, watches_per_session_max: usize) -> Session {
        let (serving, receiver) = watch::channel(Serving {
            tree: Some(tree.into()),
            leads: true,
        });
        let limits = Limits {
            sessions_max: 1,
            watches_per_session_max,
        };
        let store = Store::read_only(ReadOnly::new(receiver, None), limits, seams::Seams::real());
        let id = store.hub().add(([127, 0, 0, 1], 1).into(), Default::default());
        Session {
            store,
            id,
            buffers: Buffers::default(),
            serving,
        }
    }

    /// Returns whether the connection stays open.
    pub(crate) fn send(&mut self, bytes: &[u8], out: &mut BytesMut) -> bool {
        self.buffers.input.extend_from_slice(bytes);
        loop {
            let next = self.store.turn(self.id, &mut self.buffers);
            out.put(&mut self.buffers.output);
            if let Next::Read | Next::Close = next {
                return next == Next::Read;
            }
        }
    }

    pub(crate) fn change(&mut self, tree: Tree, out: &mut BytesMut) {
        self.serving.send_modify(|serving| serving.tree = Some(tree.into()));
        self.send(&[], out);
    }

    pub(crate) fn watch_count(&self) -> usize {
        self.store.hub().server.watches.len()
    }
}
