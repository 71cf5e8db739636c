//! The port: TCP, TLS, and whose certificates count.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener as _;
use seams::Gate;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::server::{NoClientAuth, WebPkiClientVerifier, danger::ClientCertVerifier};
use tokio_rustls::rustls::{RootCertStore, ServerConfig, crypto};
use tokio_rustls::server::TlsStream;
use user_file::Kind;

use crate::plain_port::Port;
use crate::{Config, KubeletTls};

/// A caller that has not proved itself by then is let go.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections that wait to be served.
const WAITING_MAX: usize = 64;

/// Connections whose callers have proved who they are.
pub(crate) struct Listener {
    address: SocketAddr,
    proved: mpsc::Receiver<(TlsStream<TcpStream>, SocketAddr)>,
}

impl axum::serve::Listener for Listener {
    type Io = TlsStream<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        match self.proved.recv().await {
            Some(connection) => connection,
            // Only while the process ends.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }
}

/// Listens.
///
/// Errors: a sentence.
pub(crate) async fn listen(config: &Config) -> Result<Listener, String> {
    let (address, tls) = (config.kubelet, &config.kubelet_tls);
    let gate = config.gate.as_ref().filter(|_| tls.client_ca.is_none());
    accept(address, settings(address, tls)?.0, gate).await
}

/// Listens for anybody, with a certificate that is made up and returned.
///
/// Errors: a sentence.
pub(crate) async fn listen_self_signed(address: SocketAddr) -> Result<(Listener, CertificateDer<'static>), String> {
    let (settings, certificate) = settings(address, &KubeletTls::default())?;
    Ok((accept(address, settings, None).await?, certificate))
}

async fn accept(address: SocketAddr, settings: ServerConfig, gate: Option<&Arc<Gate>>) -> Result<Listener, String> {
    let acceptor = TlsAcceptor::from(Arc::new(settings));
    let mut port = Port::bind(address, gate).await.map_err(|error| error.to_string())?;
    let address = port.local_addr().map_err(|error| error.to_string())?;
    let (sender, proved) = mpsc::channel(WAITING_MAX);
    seams::spawn(async move {
        loop {
            let (stream, caller) = tokio::select! {
                () = sender.closed() => return,
                accepted = port.accept() => accepted,
            };
            let (acceptor, sender) = (acceptor.clone(), sender.clone());
            seams::spawn(async move {
                match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
                    // Not received only while the process ends.
                    Ok(Ok(stream)) => drop(sender.send((stream, caller)).await),
                    Ok(Err(error)) => tracing::info!(%caller, %error, "TLS handshake failed"),
                    Err(_) => tracing::info!(%caller, "TLS handshake timed out"),
                }
            });
        }
    });
    Ok(Listener { address, proved })
}

/// Whether everything that the port needs can be read.
///
/// Errors: a sentence.
pub(crate) fn check(address: SocketAddr, tls: &KubeletTls) -> Result<(), String> {
    settings(address, tls).map(drop)
}

fn settings(address: SocketAddr, tls: &KubeletTls) -> Result<(ServerConfig, CertificateDer<'static>), String> {
    // The same as for the API server; the one with post-quantum algorithms needs a C compiler and cmake.
    #[allow(deprecated)]
    let provider = Arc::new(crypto::ring::default_provider());
    let callers: Arc<dyn ClientCertVerifier> = match &tls.client_ca {
        None => Arc::new(NoClientAuth),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates(path)? {
                roots.add(certificate).map_err(|error| unreadable(path, &error))?;
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
            verifier.build().map_err(|error| unreadable(path, &error))?
        }
    };
    let (chain, key) = match &tls.identity {
        Some((chain, key)) => {
            let text = user_file::read(key, Kind::PrivateKey).map_err(|error| unreadable(key, &error))?;
            let read = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| unreadable(key, &error))?;
            (certificates(chain)?, read)
        }
        None => {
            let made =
                rcgen::generate_simple_self_signed([address.ip().to_string()]).map_err(|error| error.to_string())?;
            let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
            (vec![made.cert.der().clone()], key.into())
        }
    };
    let own = chain[0].clone();
    let mut settings = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(callers)
        .with_single_cert(chain, key)
        .map_err(|error| error.to_string())?;
    // exec turns the connection into another one, which HTTP/2 cannot.
    settings.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok((settings, own))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = user_file::read(path, Kind::Certificate).map_err(|error| unreadable(path, &error))?;
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let read = read.map_err(|error| unreadable(path, &error))?;
    match read.is_empty() {
        true => Err(format!("{} contains no certificate", path.display())),
        false => Ok(read),
    }
}

fn unreadable(path: &Path, error: &dyn std::fmt::Display) -> String {
    format!("cannot use {}: {error}", path.display())
}
