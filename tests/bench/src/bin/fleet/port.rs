//! The TLS port of a simulated agent. The product's would watch its files on a thread, and 5,000 of those fill two CPUs.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use anyhow::Result;
use futures_util::future::BoxFuture;
use openssl::ssl::{Ssl, SslContext, SslFiletype, SslMethod, SslSessionCacheMode};
use seams::{BoxStream, Listener, Network, Seams};
use tokio_openssl::SslStream;

#[derive(Debug)]
pub(crate) struct Port(SslContext);

impl Port {
    pub(crate) fn with_identity(folder: &Path) -> Result<Port> {
        let mut context = SslContext::builder(SslMethod::tls_server())?;
        context.set_certificate_chain_file(folder.join("cert.pem"))?;
        context.set_private_key_file(folder.join("key.pem"), SslFiletype::PEM)?;
        context.set_session_cache_mode(SslSessionCacheMode::OFF);
        context.set_num_tickets(0)?;
        Ok(Port(context.build()))
    }
}

impl Network for Port {
    fn listen(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let plain = Seams::real().network.listen(address).await?;
            Ok(Box::new(TlsListener(plain, self.0.clone())) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

#[derive(Debug)]
struct TlsListener(Box<dyn Listener>, SslContext);

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        Box::pin(async move {
            let (plain, peer) = self.0.accept().await?;
            let mut session = Ssl::new(&self.1)?;
            // The first read makes the handshake.
            session.set_accept_state();
            Ok((Box::new(SslStream::new(session, plain)?) as BoxStream, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
