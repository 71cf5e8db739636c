//! What is to happen between hosts, as `nft` and `tc` are told it. Decides, touches nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};

use super::address;
use crate::run::network::Host;
use crate::run::network::switchboard::Switchboard;

/// The table: every packet that arrives at the bridge, from a host or from this process, is judged once.
pub(super) const TABLE: &str = "table bridge faults {
  counter dropped {
  }
  chain judge {
  }
  chain arriving {
    type filter hook prerouting priority 0;
    jump judge
  }
  chain leaving {
    type filter hook output priority 0;
    jump judge
  }
}
";

/// Pairs of sender and receiver.
type Pairs = Vec<(Host, Host)>;

/// By how much packets are late: at least, and at most.
pub(super) type Lateness = (Duration, Duration);

/// What holds at one moment.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    /// Nothing passes.
    cut: Pairs,
    /// One packet in so many is lost.
    lossy: BTreeMap<u64, Pairs>,
    /// Everything that these send and receive, from and to anybody, is late.
    pub(super) late: BTreeMap<Host, Lateness>,
}

impl Rules {
    /// Those of the switchboard between all of these.
    pub(super) fn of(switchboard: &Switchboard, hosts: &[Host]) -> Rules {
        let mut rules = Rules::default();
        let pairs = hosts.iter().flat_map(|from| hosts.iter().map(|to| (*from, *to)));
        for (from, to) in pairs.filter(|(from, to)| from != to) {
            if switchboard.is_blocked(from, to) {
                rules.cut.push((from, to));
            }
            if let Some(one_in) = switchboard.loses(from, to) {
                rules.lossy.entry(one_in).or_default().push((from, to));
            }
            if let Some(lateness) = switchboard.delays(from, to) {
                // Of a link between two masters both are late: a queue knows nothing of where a packet goes.
                for host in [from, to].into_iter().filter(|host| host.is_master()) {
                    rules.late.insert(host, lateness);
                }
            }
        }
        rules
    }

    /// Replaces all rules of the table at once.
    pub(super) fn for_nft(&self) -> String {
        let mut script = "flush chain bridge faults judge\n".to_owned();
        let mut add = |pairs: &Pairs, chance: &str| {
            if !pairs.is_empty() {
                let pairs = pairs
                    .iter()
                    .map(|(from, to)| format!("{} . {}", address(*from), address(*to)));
                let pairs = pairs.collect::<Vec<_>>().join(", ");
                script.push_str(&format!(
                    "add rule bridge faults judge ip saddr . ip daddr {{ {pairs} }} {chance}counter name \"dropped\" drop\n"
                ));
            }
        };
        add(&self.cut, "");
        for (one_in, pairs) in &self.lossy {
            add(pairs, &format!("numgen random mod {one_in} 0 "));
        }
        script
    }
}

/// Makes what leaves through a device late, or no more.
pub(super) fn for_tc(device: &str, lateness: Option<&Lateness>) -> String {
    match lateness {
        Some((low, high)) => {
            let (middle, spread) = ((*low + *high) / 2, high.saturating_sub(*low) / 2);
            format!(
                "qdisc replace dev {device} root netem delay {}us {}us\n",
                middle.as_micros(),
                spread.as_micros()
            )
        }
        None => format!("qdisc del dev {device} root\n"),
    }
}

/// The count of packets in what `nft` says of the counter.
pub(super) fn dropped(said: &str) -> Result<u64> {
    let mut words = said.split_whitespace().skip_while(|word| *word != "packets").skip(1);
    let count = words.next().and_then(|word| word.parse().ok());
    count.with_context(|| format!("no packet count in the output of nft: {said}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::network::Effect;

    const HOSTS: [Host; 3] = [Host::Master(0), Host::Master(1), Host::Clients];

    #[test]
    fn one_direction_is_cut_and_the_other_is_not() {
        let switchboard = Switchboard::new();
        let rule = switchboard.add(Effect::Block, |from, to| from == Host::Master(0) && to.is_master());
        let rules = Rules::of(&switchboard, &HOSTS);
        assert_eq!(rules.cut, [(Host::Master(0), Host::Master(1))]);
        assert_eq!(
            rules.for_nft(),
            "flush chain bridge faults judge\nadd rule bridge faults judge ip saddr . ip daddr \
             { 198.18.0.10 . 198.18.0.11 } counter name \"dropped\" drop\n"
        );
        switchboard.remove(rule);
        assert_eq!(Rules::of(&switchboard, &HOSTS), Rules::default());
    }

    #[test]
    fn packets_are_lost_by_chance_and_late_at_the_masters_that_are_meant() {
        let switchboard = Switchboard::new();
        let (one_in, pause) = (5, Duration::ZERO);
        switchboard.add(Effect::Lose { one_in, pause }, |from, _| from == Host::Clients);
        let (low, high) = (Duration::from_millis(10), Duration::from_millis(30));
        switchboard.add(Effect::Delay { low, high }, |from, to| {
            from == Host::Master(1) && to == Host::Clients
        });
        let rules = Rules::of(&switchboard, &HOSTS);
        assert!(rules.for_nft().contains("numgen random mod 5 0 counter"));
        assert_eq!(rules.late, BTreeMap::from([(Host::Master(1), (low, high))]));
        assert_eq!(
            for_tc("eth0", rules.late.get(&Host::Master(1))),
            "qdisc replace dev eth0 root netem delay 20000us 10000us\n"
        );
    }

    #[test]
    fn a_count_is_read_and_nonsense_is_not() {
        let said = "table bridge faults {\n\tcounter dropped {\n\t\tpackets 12 bytes 348\n\t}\n}\n";
        assert_eq!(dropped(said).unwrap(), 12);
        assert!(dropped("table bridge faults {\n}\n").is_err());
    }
}
