//! The thread that carries IP packets between the TUN devices of the hosts.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind, PipeReader, PipeWriter};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, ppoll};
use tappers::Tun;

use super::filter::{Filter, Packet};
use super::link::{Link, Wire};

/// The devices have the MTU of Ethernet.
const PACKET_BYTES_MAX: usize = 1500;
/// Packets read from one host before those that are due get their turn.
const BATCH: usize = 64;

/// Runs until it is dropped.
#[derive(Debug)]
pub(super) struct DelayLine {
    wires: Arc<Mutex<Wires>>,
    /// The thread ends when this is closed.
    _running: PipeWriter,
}

#[derive(Debug, Default)]
struct Wires {
    by_ends: HashMap<(Ipv4Addr, Ipv4Addr), Wire>,
    filter: Option<Filter>,
    dropped: u64,
    /// Why the thread has stopped.
    failure: Option<anyhow::Error>,
}

impl DelayLine {
    /// Connects the hosts, each given by its addresses and its device.
    pub(super) fn start(devices: Vec<(Vec<Ipv4Addr>, Tun)>) -> Result<DelayLine> {
        let (stop, running) = io::pipe()?;
        let wires = Arc::<Mutex<Wires>>::default();
        let mut carrier = Carrier {
            devices,
            wires: Arc::clone(&wires),
            in_flight: BTreeMap::new(),
            sent: 0,
        };
        thread::Builder::new().name("delay-line".to_owned()).spawn(move || {
            let failure = carrier.run(&stop).err();
            lock(&carrier.wires).failure = failure;
        })?;
        Ok(DelayLine {
            wires,
            _running: running,
        })
    }

    pub(super) fn set(&self, from: Ipv4Addr, to: Ipv4Addr, link: Link) {
        lock(&self.wires).by_ends.entry((from, to)).or_default().link = link;
    }

    pub(super) fn set_filter(&self, filter: Option<Filter>) {
        lock(&self.wires).filter = filter;
    }

    pub(super) fn dropped(&self) -> Result<u64> {
        let wires = lock(&self.wires);
        match &wires.failure {
            Some(error) => bail!("the emulated network has failed: {error:#}"),
            None => Ok(wires.dropped),
        }
    }
}

fn lock(wires: &Mutex<Wires>) -> MutexGuard<'_, Wires> {
    wires.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Carrier {
    devices: Vec<(Vec<Ipv4Addr>, Tun)>,
    wires: Arc<Mutex<Wires>>,
    /// The receiving device and the packet, by arrival and then by order of sending.
    in_flight: BTreeMap<(Instant, u64), (usize, Vec<u8>)>,
    sent: u64,
}

impl Carrier {
    fn run(&mut self, stop: &PipeReader) -> Result<()> {
        while let Some(readable) = self.wait(stop)? {
            for sender in readable {
                self.receive(sender)?;
            }
            let now = Instant::now();
            while let Some(first) = self.in_flight.first_entry().filter(|first| first.key().0 <= now) {
                let (receiver, packet) = first.remove();
                let delivered = self.devices[receiver].1.send(&packet);
                delivered.context("cannot deliver a packet")?;
            }
        }
        Ok(())
    }

    /// Waits until a packet is due or can be read. Returns the devices that have one, or `None` when it is time to stop.
    fn wait(&self, stop: &PipeReader) -> Result<Option<Vec<usize>>> {
        let files = self.devices.iter().map(|(_, device)| device.as_fd());
        let files = files.chain([stop.as_fd()]);
        let mut files: Vec<PollFd> = files.map(|file| PollFd::new(file, PollFlags::POLLIN)).collect();
        let next = self.in_flight.keys().next();
        let timeout = next.map(|(arrival, _)| arrival.saturating_duration_since(Instant::now()).into());
        // Unlike `poll` and the timers of tokio, `ppoll` does not round to milliseconds.
        match ppoll(&mut files, timeout, None) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error).context("cannot wait for packets"),
        }
        let ready: Vec<usize> = (0..files.len())
            .filter(|index| files[*index].any() == Some(true))
            .collect();
        Ok((!ready.contains(&self.devices.len())).then_some(ready))
    }

    fn receive(&mut self, sender: usize) -> Result<()> {
        let (_, device) = &self.devices[sender];
        let mut buffer = [0; PACKET_BYTES_MAX];
        for _ in 0..BATCH {
            let packet = match device.recv(&mut buffer) {
                Ok(bytes) => &buffer[..bytes],
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error).context("cannot read a packet"),
            };
            let Some(head) = Packet::parse(packet) else { continue };
            let (from, to) = (*head.from.ip(), *head.to.ip());
            let Some(receiver) = self.devices.iter().position(|(own, _)| own.contains(&to)) else {
                continue;
            };
            let mut wires = lock(&self.wires);
            if wires.filter.as_mut().is_some_and(|Filter(drops)| drops(&head)) {
                wires.dropped += 1;
                continue;
            }
            let wire = wires.by_ends.entry((from, to)).or_default();
            match wire.send(Instant::now(), packet.len(), &mut rand::rng()) {
                Some(arrival) => {
                    self.sent += 1;
                    self.in_flight.insert((arrival, self.sent), (receiver, packet.to_vec()));
                }
                None => wires.dropped += 1,
            }
        }
        Ok(())
    }
}
