//! Keeps a leader that makes progress, whatever the network and the disks are like.
//!
//! openraft's election timers are fixed when it starts, and a campaign or lease ends with them. So it gets timers that are long
//! enough for any deployment (`options`), and they are only a fallback. Fast decisions are made here, from measurements:
//!
//! | module | job |
//! | --- | --- |
//! | `probes` | every member probes every other one; a reply is a `report` and needs neither openraft's core nor the disk |
//! | `links` | what the probes have found: round trips, reachability, each member's last report |
//! | `monitor` | the state of this subject, from which come this replica's own `report` and its timeouts |
//! | `contact` | how long the leader has been silent, and how long is too long |
//! | `takeover` | notices at once that the leader's process is gone |
//! | `election` | asks whether a majority wants a new leader, and picks the one candidate |
//! | `voting` | answers the requests for votes |
//! | `resignation` | stops claiming to lead after a handover, even if the leader's disk hangs |
//! | `standing` | what the application says about each member's ability to lead |
//! | `endings` | why each leadership ended, for the failover history |
//! | `heartbeats` | extra heartbeats for members that have missed something |
//!
//! Safety rests on none of this: it only decides when an election begins and who campaigns. Votes and logs are checked by openraft
//! as always, and there are no lease reads.

pub(crate) mod contact;
pub(crate) mod election;
pub(crate) mod endings;
pub(crate) mod heartbeats;
pub(crate) mod links;
pub(crate) mod monitor;
pub(crate) mod probes;
pub(crate) mod report;
mod resignation;
mod standing;
pub(crate) mod takeover;
pub(crate) mod voting;

/// The smallest number of voters that is a majority.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
