//! Which of a master's two ports an address is: people mix them up, and a broken connection does not tell them.

use std::io::ErrorKind;
use std::time::Duration;

use seams::Seams;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// For how long a port may take to show what it is: four round trips with TLS, and a retransmission.
const PATIENCE: Duration = Duration::from_secs(3);
/// What everybody may ask the HTTP port. The other one speaks HTTP/2 and begins with a frame of settings whatever it is asked.
const QUESTION: &[u8] = b"GET /health HTTP/1.1\r\nHost: master\r\nConnection: close\r\n\r\n";
/// Where a frame says its kind, and the kind of one of settings.
const SETTINGS: (usize, u8) = (3, 4);
/// How either port begins its answer to plain text when it takes none.
const TLS_ONLY: &[u8; 12] = b"HTTP/1.1 426";

/// A port of a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// `--port`
    Http,
    /// `--raft_port`
    Raft,
}

impl Port {
    /// The error message if this port was given to a flag that takes the other one.
    pub fn instead_of(self, flag: &str) -> String {
        match self {
            Port::Http => {
                format!("this is the HTTP port of a master; {flag} takes its Raft port (--raft_port, usually 5150)")
            }
            Port::Raft => {
                format!("this is the Raft port of a master; {flag} takes its HTTP port (--port, usually 5050)")
            }
        }
    }
}

/// What answers at an address.
#[derive(Debug)]
pub enum Found {
    /// A master.
    Port(Port),
    /// Somebody with whom TLS cannot be agreed on, and why.
    TlsMismatch(String),
    /// No master, or no response.
    Nothing,
}

/// Which port it is, if it is one that answers.
pub async fn recognize(address: &str, seams: &Seams) -> Found {
    let mismatch = |problem: &str| Found::TlsMismatch(format!("{problem} (see --tls_dir)"));
    match timeout(PATIENCE, greet(address, seams)).await {
        Ok(Ok(frame)) if frame[SETTINGS.0] == SETTINGS.1 => Found::Port(Port::Raft),
        Ok(Ok(text)) if text == *TLS_ONLY => mismatch("it speaks TLS only"),
        Ok(Ok(text)) if text.starts_with(b"HTTP/1.") => Found::Port(Port::Http),
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => mismatch(&error.to_string()),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionAborted => {
            match timeout(PATIENCE, greet(address, &seams.unencrypted())).await {
                Ok(Ok(text)) if text != *TLS_ONLY => mismatch("it does not speak TLS"),
                _ => Found::Nothing,
            }
        }
        _ => Found::Nothing,
    }
}

/// The first bytes of the answer.
async fn greet(address: &str, seams: &Seams) -> std::io::Result<[u8; 12]> {
    let mut stream = seams.network.connect(address).await?;
    stream.write_all(QUESTION).await?;
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}
