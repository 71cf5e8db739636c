//! The calls of `mesoraft join` for a simulated agent.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use client::{Encoding, MasterList, Operator};
use enrollment::{Admission, Call, Claim, Denial, Join, JoinToken, Pems, Role, Trust};
use futures_util::future::BoxFuture;
use seams::{BoxStream, Listener, Network, Seams};
use tokio::net::TcpSocket;

/// The agents' loopback addresses count up from here.
pub const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 255, 0, 1);
const TIMEOUT: Duration = Duration::from_secs(600);

/// A network whose connections come from this address.
#[derive(Debug)]
pub struct FromAddress(pub Ipv4Addr);

impl Network for FromAddress {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let socket = TcpSocket::new_v4()?;
            socket.bind((self.0, 0).into())?;
            let stream = socket.connect(address.parse().map_err(io::Error::other)?).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as BoxStream)
        })
    }
}

/// `request` is for the agent's certificate.
pub async fn join(token: JoinToken, seams: Seams, address: Ipv4Addr, request: String) -> Result<Admission> {
    let connect = || {
        anyhow::Ok(
            Operator::new(
                &token.masters.join(",").parse::<MasterList>()?,
                Encoding::Json,
                seams.clone(),
            )
            .with_limit(TIMEOUT),
        )
    };
    connect()?.enrollment::<Trust>(&Call::Trust).await??;
    let (masters, mut join) = (connect()?, Join::default());
    masters.enrollment::<Trust>(&Call::Trust).await??;
    (join.secret, join.address) = (token.secret, Some(address));
    join.requests = vec![(Role::Agent, Pems::new(request, String::new()))];
    join.claims = vec![Claim {
        role: Role::Agent,
        seed: format!("{:032x}", rand::random::<u128>()),
        ..Claim::default()
    }];
    loop {
        match masters.enrollment::<Admission>(&Call::Join(join.clone())).await? {
            Err(Denial::RateLimited) => {
                tokio::time::sleep(Duration::from_millis(500 + seams.random_u64() % 2500)).await
            }
            admission => return Ok(admission?),
        }
    }
}
