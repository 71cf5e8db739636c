//! Links between masters, and to them, that are slow, lossy or say things again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::partition::begun;
use super::{Begun, FaultError, hold, not_now};
use crate::conditions::{BYTES_PER_SECOND_MIN, Conditions, LOSS_ONE_IN, QUEUEING, RETRANSMISSION, ROUND_TRIP_MAX};
use crate::random::Random;
use crate::run::arena::Arena;
use crate::run::network::{Effect, Host};

/// Shortest round trip of a distant master.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(16);
/// Delays of an erratic link, in each direction.
const DELAY_MIN: Duration = Duration::from_millis(5);
const DELAY_MAX: Duration = Duration::from_millis(500);
/// How late a whole connection is at most.
const REORDER_MAX: Duration = Duration::from_millis(400);
/// How long somebody who says things again waits for answers, which nobody reads.
const REPLAY_LIMIT: Duration = Duration::from_secs(2);

/// What a fault of links is about.
#[derive(Clone, Copy, Debug)]
enum Scope {
    /// All links of this master.
    Of(Host),
    /// What this master sends.
    From(Host),
    /// What this master receives.
    To(Host),
    /// All links among masters.
    Masters,
}

impl Scope {
    async fn draw(arena: &Arena, dice: &mut Random) -> Result<Scope, FaultError> {
        if dice.below(4) == 0 {
            return Ok(Scope::Masters);
        }
        let (master, _) = arena
            .pick_master(dice)
            .await
            .ok_or_else(|| not_now("no master is running"))?;
        Ok(Scope::Of(Host::Master(master.place)))
    }

    /// Narrows the links of one master to one direction in half of the cases.
    fn or_one_way(self, dice: &mut Random) -> Scope {
        match (self, dice.below(4)) {
            (Scope::Of(host), 0) => Scope::From(host),
            (Scope::Of(host), 1) => Scope::To(host),
            _ => self,
        }
    }

    fn holds(self, from: Host, to: Host) -> bool {
        match self {
            Scope::Of(host) => from == host || to == host,
            Scope::From(host) => from == host,
            Scope::To(host) => to == host,
            Scope::Masters => from.is_master() && to.is_master(),
        }
    }

    fn name(self) -> String {
        match self {
            Scope::Of(host) | Scope::From(host) | Scope::To(host) => host.to_string(),
            Scope::Masters => "links among masters".to_owned(),
        }
    }

    /// Applies an effect to these links.
    fn begin(self, arena: &Arc<Arena>, dice: &mut Random, effect: Effect, what: &str, conditions: Conditions) -> Begun {
        let rule = arena.switchboard.add(effect, move |from, to| self.holds(from, to));
        let direction = match self {
            Scope::From(_) => ", outbound",
            Scope::To(_) => ", inbound",
            Scope::Of(_) | Scope::Masters => "",
        };
        let everywhere = conditions.everywhere || matches!(self, Scope::Masters);
        let detail = conditions
            .everywhere(everywhere)
            .append_to(&format!("{what}{direction}"));
        begun(arena, dice, vec![self.name()], detail, rule)
    }
}

/// Links are long, narrow or erratic.
pub(super) async fn delay(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let scope = Scope::draw(arena, &mut dice).await?.or_one_way(&mut dice);
    let slow = |round_trip| Conditions::slow(round_trip, Duration::ZERO);
    let (low, high, conditions) = match dice.below(6) {
        0 => {
            let bytes_per_second = BYTES_PER_SECOND_MIN;
            let effect = Effect::Throttle { bytes_per_second };
            return Ok(scope.begin(arena, &mut dice, effect, "10 Mbit/s", slow(QUEUEING)));
        }
        1 => {
            let low = dice.duration(DELAY_MIN, DELAY_MAX / 2);
            (low, dice.duration(low, DELAY_MAX), Conditions::erratic())
        }
        _ => {
            let round_trip = dice.duration(ROUND_TRIP_MIN, ROUND_TRIP_MAX);
            let jitter = dice.duration(Duration::ZERO, round_trip / 3);
            let directions = if matches!(scope, Scope::From(_) | Scope::To(_)) {
                1
            } else {
                2
            };
            let (low, high) = (round_trip - jitter, round_trip + jitter);
            (low / directions, high / directions, slow(high))
        }
    };
    let what = format!("{} to {} ms", low.as_millis(), high.as_millis());
    Ok(scope.begin(arena, &mut dice, Effect::Delay { low, high }, &what, conditions))
}

/// Pieces are lost and come after a pause, with all that is behind them.
pub(super) async fn loss(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let scope = Scope::draw(arena, &mut dice).await?.or_one_way(&mut dice);
    let (one_in, conditions) = match dice.coin() {
        // Most pieces are on time, so the leader need not hand over.
        true => (
            LOSS_ONE_IN,
            Conditions::slow(RETRANSMISSION, Duration::ZERO).everywhere(true),
        ),
        false => (dice.pick(&[2, 5, 20]).cloned().unwrap_or(5), Conditions::erratic()),
    };
    let effect = Effect::Lose {
        one_in,
        pause: RETRANSMISSION,
    };
    Ok(scope.begin(arena, &mut dice, effect, &format!("one piece in {one_in}"), conditions))
}

/// Connections overtake each other.
pub(super) async fn reorder(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let scope = Scope::draw(arena, &mut dice).await?;
    let effect = Effect::Reorder { high: REORDER_MAX };
    let what = format!("by up to {} ms", REORDER_MAX.as_millis());
    let conditions = Conditions::slow(2 * REORDER_MAX, Duration::ZERO);
    Ok(scope.begin(arena, &mut dice, effect, &what, conditions))
}

/// Connections of a live master are reset.
pub(super) async fn reset(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let scope = Scope::draw(arena, &mut dice).await?;
    let count = arena.reset(|from, to| scope.holds(from, to)).await?;
    let detail = format!("{count} connections");
    Ok(Begun::new(vec![scope.name()], detail, Duration::ZERO, async { Ok(()) }))
}

/// What masters say to each other from now on is said again at the end, on connections of its own.
pub(super) async fn duplicate(arena: &Arc<Arena>, mut dice: Random) -> Result<Begun, FaultError> {
    let scope = Scope::draw(arena, &mut dice).await?;
    let among_masters = move |from: Host, to: Host| scope.holds(from, to) && from.is_master() && to.is_master();
    let rule = arena.switchboard.add(Effect::Record, among_masters);
    // Only what was heard from its beginning can be said again.
    arena.switchboard.reset(among_masters);
    let switchboard = Arc::clone(&arena.switchboard);
    let end = async move {
        switchboard.remove(rule);
        for recording in switchboard.take_recordings() {
            // The host may be down, and may hang up on nonsense: both are its right.
            if let Err(error) = say_again(recording.upstream, &recording.bytes).await {
                tracing::debug!("{error:#}");
            }
        }
        Ok(())
    };
    Ok(Begun::new(
        vec![scope.name()],
        "from the beginning of each connection",
        hold(&mut dice),
        end,
    ))
}

async fn say_again(to: SocketAddr, bytes: &[u8]) -> anyhow::Result<()> {
    let replay = async {
        let mut stream = TcpStream::connect(to).await?;
        stream.write_all(bytes).await?;
        stream.flush().await?;
        let mut ignored = vec![0; 16 << 10];
        while stream.read(&mut ignored).await? > 0 {}
        std::io::Result::Ok(())
    };
    match timeout(REPLAY_LIMIT, replay).await {
        Ok(said) => said.with_context(|| format!("cannot replay traffic to {to}")),
        // It still listens, as it may.
        Err(_) => Ok(()),
    }
}
