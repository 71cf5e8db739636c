//! The port: TCP, TLS, and whose certificates count.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::serve::Listener as _;
use openssl::pkey::PKey;
use openssl::ssl::{Ssl, SslAcceptor, SslMethod, SslVerifyMode};
use openssl::x509::X509;
use openssl::x509::verify::X509VerifyFlags;
use seams::Gate;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_openssl::SslStream;
use user_text::Kind;

use crate::plain_port::Port;
use crate::{Config, KubeletTls};

/// A caller that has not proved itself by then is let go.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Connections that wait to be served.
const WAITING_MAX: usize = 64;

/// Connections whose callers have proved who they are.
pub(crate) struct Listener {
    address: SocketAddr,
    proved: mpsc::Receiver<(SslStream<TcpStream>, SocketAddr)>,
}

impl axum::serve::Listener for Listener {
    type Io = SslStream<TcpStream>;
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

/// Listens for anybody, with a certificate that is made up and returned as DER.
///
/// Errors: a sentence.
pub(crate) async fn listen_self_signed(address: SocketAddr) -> Result<(Listener, Vec<u8>), String> {
    let (settings, certificate) = settings(address, &KubeletTls::default())?;
    let certificate = certificate.to_der().map_err(|error| error.to_string())?;
    Ok((accept(address, settings, None).await?, certificate))
}

async fn accept(address: SocketAddr, acceptor: SslAcceptor, gate: Option<&Arc<Gate>>) -> Result<Listener, String> {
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
                match timeout(HANDSHAKE_TIMEOUT, handshake(&acceptor, stream)).await {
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

pub(crate) async fn handshake(acceptor: &SslAcceptor, stream: TcpStream) -> io::Result<SslStream<TcpStream>> {
    let mut stream = SslStream::new(Ssl::new(acceptor.context())?, stream)?;
    Pin::new(&mut stream).accept().await.map_err(io::Error::other)?;
    Ok(stream)
}

/// With the port's own certificate. It negotiates no HTTP/2, which could not turn a connection into that of an exec.
pub(crate) fn settings(address: SocketAddr, tls: &KubeletTls) -> Result<(SslAcceptor, X509), String> {
    let callers = tls.client_ca.as_deref().map(certificates).transpose()?;
    let (chain, key) = match &tls.identity {
        Some((chain, key)) => {
            let text = user_text::read(key, Kind::PrivateKey).map_err(|error| unreadable(key, &error))?;
            // Without a passphrase, OpenSSL would ask for one on the terminal.
            let read =
                PKey::private_key_from_pem_passphrase(text.as_bytes(), b"").map_err(|error| unreadable(key, &error))?;
            (certificates(chain)?, read)
        }
        None => {
            let (own, key) = crate::certificates::self_signed(address.ip()).map_err(|error| error.to_string())?;
            (vec![own], key)
        }
    };
    let build = || {
        let mut builder = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
        builder.set_certificate(&chain[0])?;
        chain[1..]
            .iter()
            .try_for_each(|it| builder.add_extra_chain_cert(it.clone()))?;
        builder.set_private_key(&key)?;
        builder.check_private_key()?;
        if let Some(callers) = callers {
            callers
                .into_iter()
                .try_for_each(|it| builder.cert_store_mut().add_cert(it))?;
            builder.verify_param_mut().set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
            builder.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
            // Without one, a client that resumes its session is rejected.
            builder.set_session_id_context(b"kubelet")?;
        }
        Ok(builder.build())
    };
    let acceptor =
        build().map_err(|error: openssl::error::ErrorStack| format!("cannot use the certificates: {error}"))?;
    Ok((acceptor, chain[0].clone()))
}

fn certificates(path: &Path) -> Result<Vec<X509>, String> {
    let text = user_text::read(path, Kind::Certificate).map_err(|error| unreadable(path, &error))?;
    let read = X509::stack_from_pem(text.as_bytes()).map_err(|error| unreadable(path, &error))?;
    match read.is_empty() {
        true => Err(format!("{} contains no certificate", path.display())),
        false => Ok(read),
    }
}

fn unreadable(path: &Path, error: &dyn std::fmt::Display) -> String {
    format!("cannot use {}: {error}", path.display())
}
