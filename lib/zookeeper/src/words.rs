//! The words of four letters by which load balancers, monitoring and some clients ask a server, without a session.

use std::fmt::Write;

/// The version of the protocol's server that this one behaves like; `kazoo` reads it.
const ZOOKEEPER_VERSION: &str = "3.8.0";

/// What the words tell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figures {
    /// Newest state of the tree and its number of nodes; `None` while nothing is served.
    pub(crate) tree: Option<(i64, usize)>,
    /// Whether this master leads.
    pub(crate) leads: bool,
    pub(crate) connections: usize,
    pub(crate) watches: usize,
    pub(crate) received: u64,
    pub(crate) sent: u64,
}

/// The answer to a word; `None` if these four bytes are none, and therefore the length of a frame.
pub(crate) fn answer(word: [u8; 4], figures: impl FnOnce() -> Figures) -> Option<String> {
    let is_word = matches!(&word, b"ruok" | b"isro" | b"envi" | b"srvr" | b"stat" | b"mntr");
    if !is_word {
        return None;
    }
    let version = format!("{ZOOKEEPER_VERSION}-mesoraft-{}", env!("CARGO_PKG_VERSION"));
    let figures = figures();
    Some(match &word {
        // The process lives; whether it serves is for the others to say.
        b"ruok" => "imok".to_owned(),
        b"isro" if figures.tree.is_some() => "rw".to_owned(),
        b"isro" => "null".to_owned(),
        b"envi" => format!("Environment:\nzookeeper.version={version}\n"),
        b"mntr" => metrics(&version, figures),
        _ => status(&version, figures),
    })
}

fn mode(figures: Figures) -> &'static str {
    if figures.leads { "leader" } else { "follower" }
}

fn status(version: &str, figures: Figures) -> String {
    let Some((zxid, nodes)) = figures.tree else {
        return "This ZooKeeper instance is not currently serving requests\n".to_owned();
    };
    let mut text = format!("Zookeeper version: {version}\nLatency min/avg/max: 0/0.0/0\n");
    // Writing to a text cannot fail.
    write!(
        text,
        "Received: {}\nSent: {}\nConnections: {}\nOutstanding: 0\nZxid: 0x{zxid:x}\nMode: {}\nNode count: {nodes}\n",
        figures.received,
        figures.sent,
        figures.connections,
        mode(figures),
    )
    .ok();
    text
}

fn metrics(version: &str, figures: Figures) -> String {
    let Some((_, nodes)) = figures.tree else {
        return "This ZooKeeper instance is not currently serving requests\n".to_owned();
    };
    format!(
        "zk_version\t{version}\nzk_server_state\t{}\nzk_num_alive_connections\t{}\nzk_znode_count\t{nodes}\nzk_watch_count\t{}\n\
         zk_packets_received\t{}\nzk_packets_sent\t{}\n",
        mode(figures),
        figures.connections,
        figures.watches,
        figures.received,
        figures.sent,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn figures(tree: Option<(i64, usize)>) -> Figures {
        Figures {
            tree,
            leads: false,
            connections: 3,
            watches: 2,
            received: 10,
            sent: 9,
        }
    }

    #[test]
    fn each_word_is_answered_also_while_nothing_is_served() {
        let serving = |word: &[u8; 4]| answer(*word, || figures(Some((0x1f5, 3)))).unwrap();
        let refusing = |word: &[u8; 4]| answer(*word, || figures(None)).unwrap();
        assert_eq!(
            (serving(b"ruok"), refusing(b"ruok")),
            ("imok".to_owned(), "imok".to_owned())
        );
        assert_eq!(
            (serving(b"isro"), refusing(b"isro")),
            ("rw".to_owned(), "null".to_owned())
        );
        for word in [b"srvr", b"stat"] {
            let text = serving(word);
            for line in [
                "Connections: 3\n",
                "Zxid: 0x1f5\n",
                "Mode: follower\n",
                "Node count: 3\n",
            ] {
                assert!(text.contains(line), "{text}");
            }
            assert!(refusing(word).contains("not currently serving"));
        }
        assert!(serving(b"envi").contains("\nzookeeper.version=3.8.0-"));
        assert!(serving(b"mntr").contains("zk_watch_count\t2\n"));
    }

    #[test]
    fn the_length_of_a_frame_is_no_word() {
        assert!(answer(44_u32.to_be_bytes(), || figures(None)).is_none());
        assert!(answer(*b"kill", || figures(None)).is_none());
    }
}
