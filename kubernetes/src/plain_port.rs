//! An HTTP port without TLS or authentication.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use seams::Gate;
use seams::RecurringBy;
use tokio::net::{TcpListener, TcpStream};

/// Pause when no connection can be accepted, for want of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// A bound port. On a loopback address, its gate decides on the clients.
pub(crate) struct Port {
    listener: TcpListener,
    gate: Option<Arc<Gate>>,
    failures: RecurringBy<Option<i32>>,
}

impl Port {
    pub(crate) async fn bind(address: SocketAddr, gate: Option<&Arc<Gate>>) -> io::Result<Port> {
        Ok(Port {
            listener: seams::keep_alive(TcpListener::bind(address).await?)?,
            gate: gate.filter(|_| address.ip().is_loopback()).cloned(),
            failures: RecurringBy::default(),
        })
    }

    pub(crate) async fn serve(self, routes: Router) -> io::Result<()> {
        let routes = match self.gate.clone() {
            Some(gate) => routes.layer(middleware::from_fn_with_state(gate, reject_pages)),
            None => routes,
        };
        axum::serve(self, routes).await
    }
}

/// These ports have no pages, so a request with an `Origin` comes from another site.
async fn reject_pages(State(gate): State<Arc<Gate>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let host = headers
        .get(header::HOST)
        .map(|it| String::from_utf8_lossy(it.as_bytes()));
    match gate.reject_host(host.as_deref()) {
        Some(text) => (StatusCode::FORBIDDEN, text).into_response(),
        None if headers.contains_key(header::ORIGIN) => {
            (StatusCode::FORBIDDEN, "Cross-origin request rejected").into_response()
        }
        None => next.run(request).await,
    }
}

impl axum::serve::Listener for Port {
    type Io = TcpStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (TcpStream, SocketAddr) {
        loop {
            let accepted = match &self.gate {
                Some(gate) => gate.accept(&self.listener).await,
                None => self.listener.accept().await,
            };
            match accepted {
                Ok(connection) => return connection,
                Err(error) if self.failures.is_due_at_once(&error.raw_os_error()) => {
                    tracing::warn!(%error, "cannot accept a connection");
                }
                Err(_) => {}
            }
            tokio::time::sleep(ACCEPT_RETRY).await;
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::post;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn status(gate: Gate, headers: &str) -> io::Result<String> {
        let port = Port::bind(([127, 0, 0, 1], 0).into(), Some(&Arc::new(gate))).await?;
        let mut client = TcpStream::connect(port.listener.local_addr()?).await?;
        let server = seams::spawn(port.serve(Router::new().route("/bind", post(async || ""))));
        let (request, mut response) = (format!("POST /bind HTTP/1.1\r\n{headers}\r\n\r\n"), [0; 12]);
        client.write_all(request.as_bytes()).await?;
        client.read_exact(&mut response).await?;
        server.abort();
        Ok(String::from_utf8_lossy(&response[9..]).into_owned())
    }

    #[tokio::test]
    async fn neither_another_user_nor_a_web_page_is_served() -> io::Result<()> {
        assert_eq!(status(Gate::default(), "Host: 127.0.0.1").await?, "200");
        for headers in ["Host: pages.example", "Host: 127.0.0.1\r\nOrigin: http://pages.example"] {
            assert_eq!(status(Gate::default(), headers).await?, "403");
        }
        let mut gate = Gate::default();
        gate.find_user = Box::new(|_, _| Ok(Some(u32::MAX - 2)));
        assert_eq!(status(gate, "Host: 127.0.0.1").await?, "403");
        Ok(())
    }
}
