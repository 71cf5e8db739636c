//! The conditions that are measured.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::testbed::{Conditions, HANGS, Host, Link, Stalls, Testbed};

use crate::system::System;

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A condition that holds from the bootstrap on.
pub(crate) struct Steady {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    pub(crate) members: usize,
    /// RTT and SYNC of the goals. Where members differ they are the worst, since a failover may need the slowest member.
    round_trip: Duration,
    sync_time: Duration,
    shape: Shape,
}

enum Shape {
    /// Every member, with this added to each link.
    All(fn(Link) -> Link),
    /// The first member; the others are at one site.
    OneMember,
    /// One direction of each link has all of the delay.
    OneDirection,
}

/// The slowest come first, so that nobody waits for them at the end.
#[rustfmt::skip]
pub(crate) const STEADY: &[Steady] = &[
    steady("sync-500", "syncs of 500 ms", 3, (1, 500), Shape::All(|link| link)),
    steady("one-member", "one member at 300 ms with syncs of 500 ms", 3, (300, 500), Shape::OneMember),
    steady("rtt-300", "300 ms", 3, (300, 2), Shape::All(|link| link)),
    steady("jitter", "five members, 120 ms, ± 20 ms each way", 5, (120, 2), Shape::All(|link| link.jitter(millis(20)))),
    steady("one-direction", "150 ms in one direction of each link", 3, (150, 2), Shape::OneDirection),
    steady("sync-80", "syncs of 80 ms", 3, (1, 80), Shape::All(|link| link)),
    steady("loss", "30 ms, 2 % loss", 3, (30, 2), Shape::All(|link| link.loss(0.02))),
    steady("narrow", "30 ms, 10 Mbit/s", 3, (30, 2), Shape::All(|link| link.rate(10_000_000))),
    steady("rtt-30", "30 ms", 3, (30, 2), Shape::All(|link| link)),
    ONE_SITE,
];

/// What is left of a condition where it names nothing else.
pub(crate) const ONE_SITE: Steady = steady("one-site", "1 ms, syncs of 2 ms", 3, (1, 2), Shape::All(|link| link));

const fn steady(name: &'static str, what: &'static str, members: usize, times: (u64, u64), shape: Shape) -> Steady {
    Steady {
        name,
        what,
        members,
        round_trip: millis(times.0),
        sync_time: millis(times.1),
        shape,
    }
}

impl Steady {
    pub(crate) fn impose(&self, testbed: &Testbed) {
        let (link, sync_time) = (Link::round_trip(self.round_trip), self.sync_time);
        match self.shape {
            Shape::All(worsen) => testbed.set(Conditions {
                link: worsen(link),
                sync_time,
            }),
            Shape::OneMember => {
                ONE_SITE.impose(testbed);
                testbed.set_links_of(Host::Member(0), link);
                testbed.set_sync_time(0, sync_time);
            }
            Shape::OneDirection => {
                let link = Link::default();
                testbed.set(Conditions { link, sync_time });
                for from in 0..self.members {
                    let to = Host::member((from + 1) % self.members);
                    testbed.set_link(Host::member(from), to, Link::delay(self.round_trip));
                }
            }
        }
    }

    /// For the median write.
    pub(crate) fn write_goal(&self) -> Duration {
        match self.shape {
            Shape::OneMember => ONE_SITE.write_goal(),
            _ => (self.round_trip + self.sync_time).mul_f64(1.1) + Duration::from_micros(500),
        }
    }

    /// From `kill -9` of the leader to the next write.
    pub(crate) fn kill_goal(&self) -> Duration {
        millis(30) + 5 * self.round_trip + 5 * self.sync_time
    }

    /// From the moment the leader falls silent to the next write.
    pub(crate) fn silence_goal(&self) -> Duration {
        millis(200) + 10 * self.round_trip + 5 * self.sync_time
    }
}

/// Something that happens to the leader of a cluster at one site.
pub(crate) struct Limp {
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    pub(crate) members: usize,
    fault: Fault,
}

enum Fault {
    RoundTrip(Duration),
    SyncTime(Duration),
    /// Stopped for the first time, running for the second.
    Stalls(Duration, Duration),
    ReachesOneFollower,
    ReceivesNothing,
}

#[rustfmt::skip]
pub(crate) const LIMPS: &[Limp] = &[
    limp("leader-rtt-32", "16 ms each way on its links", 3, Fault::RoundTrip(millis(32))),
    limp("leader-rtt-300", "150 ms each way on its links", 3, Fault::RoundTrip(millis(300))),
    limp("leader-sync-80", "its syncs take 80 ms", 3, Fault::SyncTime(millis(80))),
    limp("leader-sync-500", "its syncs take 500 ms", 3, Fault::SyncTime(millis(500))),
    limp("leader-disk-hangs", "its disk hangs", 3, Fault::SyncTime(HANGS)),
    limp("leader-cpu", "it runs for 10 ms of every 100", 3, Fault::Stalls(millis(90), millis(10))),
    limp("leader-reaches-one", "it reaches one follower of four", 5, Fault::ReachesOneFollower),
    limp("leader-deaf", "it sends but receives nothing", 3, Fault::ReceivesNothing),
];

const fn limp(name: &'static str, what: &'static str, members: usize, fault: Fault) -> Limp {
    Limp {
        name,
        what,
        members,
        fault,
    }
}

impl Limp {
    /// Stalls last until what is returned is dropped, everything else until another condition is imposed.
    pub(crate) fn impose(&self, system: &mut System, leader: usize) -> Result<Option<Stalls>> {
        let (testbed, host) = (system.testbed(), Host::member(leader));
        let followers = (1..self.members).map(|place| Host::member((leader + place) % self.members));
        match self.fault {
            Fault::RoundTrip(time) => testbed.set_links_of(host, Link::round_trip(time)),
            Fault::SyncTime(time) => testbed.set_sync_time(leader, time),
            Fault::Stalls(stopped, running) => return Stalls::begin(system.member(leader), stopped, running).map(Some),
            Fault::ReachesOneFollower => {
                (followers.skip(1)).for_each(|follower| testbed.set_link_between(host, follower, Link::blocked()));
            }
            Fault::ReceivesNothing => followers.for_each(|follower| testbed.set_link(follower, host, Link::blocked())),
        }
        Ok(None)
    }
}
