//! Asks an HTTP server of this host for nothing but the status of its answer.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Most bytes read in search of the status.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The status of the answer to `GET path`; `None` when there is none until `deadline`, or it is not HTTP. Redirects are not
/// followed.
pub(super) fn status(address: SocketAddr, path: &str, deadline: Instant) -> Option<u32> {
    let path = if path.is_empty() { "/" } else { path };
    let mut connection = TcpStream::connect_timeout(&address, left(deadline)?).ok()?;
    connection.set_write_timeout(left(deadline)).ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nAccept: */*\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).ok()?;
    let mut received = Vec::new();
    let mut buffer = [0; 1024];
    while received.len() < HEAD_BYTES_MAX {
        connection.set_read_timeout(left(deadline)).ok()?;
        let count = match connection.read(&mut buffer) {
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
            count => count.ok()?,
        };
        received.extend_from_slice(&buffer[..count]);
        if let Some(status) = find_status(&received) {
            return status;
        }
        if count == 0 {
            return None;
        }
    }
    None
}

fn left(deadline: Instant) -> Option<Duration> {
    Some(deadline.saturating_duration_since(Instant::now())).filter(|left| !left.is_zero())
}

/// The status in what was received so far, behind interim answers; `Some(None)` when it can never be one.
fn find_status(received: &[u8]) -> Option<Option<u32>> {
    let mut rest = received;
    loop {
        let line_end = rest.iter().position(|byte| *byte == b'\n')?;
        let line = std::str::from_utf8(&rest[..line_end]).ok();
        let status = line
            .and_then(|line| line.strip_prefix("HTTP/1."))
            .and_then(|line| line.split_whitespace().nth(1))
            .and_then(|status| status.parse().ok());
        let Some(100..200) = status else { return Some(status) };
        let head_end = rest.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
        rest = &rest[head_end + 4..];
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_status_is_found_behind_interim_answers_and_in_pieces() {
        let answer = b"HTTP/1.1 103 Early Hints\r\nLink: x\r\n\r\nHTTP/1.1 404 Not Found\r\n\r\n";
        let first_line = answer.len() - 3;
        for end in 0..=answer.len() {
            let expected = (end > first_line).then_some(Some(404));
            assert_eq!(find_status(&answer[..end]), expected, "{end} bytes");
        }
        assert_eq!(find_status(b"SSH-2.0-OpenSSH\r\n"), Some(None));
    }

    #[test]
    fn a_server_is_asked_and_one_that_says_nothing_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let far = || Instant::now() + Duration::from_secs(20);
        let serve = std::thread::spawn(move || {
            let (mut connection, _) = listener.accept().unwrap();
            let mut request = [0; 1024];
            let count = connection.read(&mut request).unwrap();
            connection.write_all(b"HTTP/1.0 204 No Content\r\n\r\n").unwrap();
            let silent = listener.accept().unwrap();
            (String::from_utf8(request[..count].to_vec()).unwrap(), silent)
        });
        assert_eq!(status(address, "/ready?x=1", far()), Some(204));
        assert_eq!(status(address, "", Instant::now() + Duration::from_millis(50)), None);
        let (request, _silent) = serve.join().unwrap();
        assert!(request.starts_with("GET /ready?x=1 HTTP/1.1\r\n"), "{request}");
        drop(_silent);
        assert_eq!(status(address, "", far()), None, "nobody listens any more");
    }
}
