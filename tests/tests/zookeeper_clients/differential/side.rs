//! The sessions on one of the two systems, and their replies in a form that can be compared.

use anyhow::{Result, ensure};
use cluster_tests::zookeeper::{Body, Event, Request, Session};

/// One step of one session.
#[derive(Debug)]
pub(super) enum Action {
    /// Sends all requests before it reads a reply.
    Pipeline(Vec<Request>),
    /// Resumes the session on a server, and sets watches as of `steps_ago`.
    Move {
        server: usize,
        watches: Vec<Vec<String>>,
        steps_ago: usize,
    },
    /// Closes the session and opens another.
    Replace { server: usize },
}

/// The results of a step. Zxids and session ids are replaced by their number in order of appearance.
#[derive(Default)]
pub(super) struct Observed {
    /// The error code and the body of each reply.
    pub(super) replies: Vec<(i32, Body)>,
    /// How many events had arrived before each reply.
    pub(super) events_before: Vec<usize>,
    /// The events of each session.
    pub(super) events: Vec<Vec<Event>>,
}

pub(super) struct Side {
    ports: [u16; 3],
    sessions: Vec<Session>,
    session_ids: Vec<i64>,
    zxids: Vec<i64>,
    /// The latest zxid after each step.
    history: Vec<i64>,
    started_ms: i64,
}

impl Side {
    /// Opens a session on each port.
    pub(super) fn open(ports: [u16; 3]) -> Result<Self> {
        let sessions: Vec<Session> = ports.into_iter().map(Session::open).collect::<Result<_>>()?;
        let ids = sessions.iter().map(|session| session.handshake.id);
        Ok(Side {
            ports,
            session_ids: [0].into_iter().chain(ids).collect(),
            sessions,
            zxids: vec![-1, 0],
            history: vec![0],
            started_ms: now_ms()?,
        })
    }

    pub(super) fn perform(&mut self, actor: usize, action: &Action) -> Result<Observed> {
        let mut observed = Observed::default();
        match action {
            Action::Pipeline(requests) => {
                requests
                    .iter()
                    .try_for_each(|request| self.sessions[actor].send(request))?;
                for _ in requests {
                    let seen = self.sessions[actor].last_zxid;
                    let mut reply = self.sessions[actor].receive()?;
                    ensure!(reply.zxid <= 0 || reply.zxid >= seen, "{reply:?} after zxid {seen}");
                    self.normalize(&mut reply.body, reply.zxid)?;
                    observed.replies.push((reply.error, reply.body));
                    observed.events_before.push(self.sessions[actor].events.len());
                }
            }
            Action::Move {
                server,
                watches,
                steps_ago,
            } => {
                // A server may reject a client that has seen more than it has.
                self.sessions[actor] = Session::connect(self.ports[*server], &self.sessions[actor].handshake, 0)?;
                self.sessions[actor].sync()?;
                let zxid = self.history[self.history.len().saturating_sub(1 + steps_ago)];
                self.sessions[actor].must(&Request::SetWatches {
                    zxid,
                    paths: watches.clone(),
                })?;
            }
            Action::Replace { server } => {
                self.sessions[actor].must(&Request::Close)?;
                self.sessions[actor] = Session::open(self.ports[*server])?;
                self.session_ids.push(self.sessions[actor].handshake.id);
            }
        }
        // After a sync, each session sees the step's writes and so must have their events.
        for session in &mut self.sessions {
            session.send(&Request::Sync("/".to_owned()))?;
        }
        for session in &mut self.sessions {
            ensure!(session.receive()?.error == 0, "sync failed");
            let mut events: Vec<Event> = session.events.drain(..).collect();
            if !matches!(action, Action::Pipeline(_)) {
                // ZooKeeper deletes the ephemerals of a session in hash order.
                events.sort();
            }
            events
                .iter_mut()
                .for_each(|event| number(&mut self.zxids, &mut event.zxid));
            observed.events.push(events);
        }
        self.history.push(self.sessions[actor].last_zxid);
        Ok(observed)
    }

    fn normalize(&mut self, body: &mut Body, reply_zxid: i64) -> Result<()> {
        if let Some(stat) = &mut body.stat {
            ensure!(
                [self.started_ms, stat.ctime, stat.mtime, now_ms()?].is_sorted(),
                "wrong times in {stat:?}"
            );
            (stat.ctime, stat.mtime) = (0, 0);
            for zxid in [&mut stat.czxid, &mut stat.mzxid, &mut stat.pzxid] {
                ensure!(*zxid <= reply_zxid, "a reply as of zxid {reply_zxid} shows zxid {zxid}");
                number(&mut self.zxids, zxid);
            }
            number(&mut self.session_ids, &mut stat.ephemeral_owner);
        }
        // ZooKeeper expands the scheme `auth` in hash order.
        body.acl
            .sort_by_key(|entry| (entry.scheme.clone(), entry.id.clone(), entry.perms));
        body.parts
            .iter_mut()
            .try_for_each(|part| self.normalize(&mut part.2, reply_zxid))
    }

    /// Closes the sessions, and returns the numbers of all zxids in ascending order of the zxids.
    pub(super) fn close(mut self) -> Result<Vec<usize>> {
        for session in &mut self.sessions {
            session.must(&Request::Close)?;
        }
        let mut order: Vec<usize> = (0..self.zxids.len()).collect();
        order.sort_by_key(|number| self.zxids[*number]);
        Ok(order)
    }
}

/// Replaces a value by its position in `known`, to which it is added if it is new.
fn number(known: &mut Vec<i64>, value: &mut i64) {
    let position = known.iter().position(|other| other == value).unwrap_or_else(|| {
        known.push(*value);
        known.len() - 1
    });
    *value = position as i64;
}

fn now_ms() -> Result<i64> {
    Ok(std::time::UNIX_EPOCH.elapsed()?.as_millis() as i64)
}
