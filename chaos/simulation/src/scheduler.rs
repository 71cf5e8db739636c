//! Runs the process of each host on a paused tokio runtime of its own, so that it can be killed or stopped at any await.
//!
//! Time jumps to the next event. tokio reveals its next timer only by advancing its clock to it, and that clock cannot go back.
//! So a turn ends as soon as the clock has moved, before any task has run, and a packet that is sent meanwhile waits for that
//! time. A process therefore sleeps no longer than it has been without input, up to a limit that counts as network latency.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Poll, Waker};
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, advance, sleep};

use crate::network::{HostId, Net};
use crate::random::Random;
use crate::time::{MILLISECOND, now_micros, set_now};

thread_local! {
    /// The time at which the present turn began, and what ends it.
    static TURN: RefCell<Option<(Instant, Waker)>> = const { RefCell::new(None) };
}

/// tokio polls the future of `block_on` before any task.
fn end_turn_if_time_has_passed() {
    if let Some((_, waker)) = TURN.with_borrow_mut(|turn| turn.take_if(|(began, _)| Instant::now() > *began)) {
        waker.wake();
    }
}

struct Process {
    /// Unlike the runtime's tasks, these need not be `Send`.
    jobs: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    runtime: Runtime,
    span: tracing::Span,
    /// The time of its runtime, and so of its next turn.
    clock: u64,
    last_input: u64,
    sleep_max: u64,
    is_paused: bool,
}

impl Process {
    /// Runs until all tasks wait, and then moves the clock to the next timer, by at most `limit`.
    fn turn(&mut self, now: u64, limit: u64) {
        let _span = self.span.enter();
        if self.clock < now {
            let _runtime = self.runtime.enter();
            // Its first poll moves the clock, and the rest only yields.
            advance(Duration::from_micros(now - self.clock)).now_or_never();
        }
        let slept = self.runtime.block_on(async {
            let (began, mut alarm) = (Instant::now(), pin!(sleep(Duration::from_micros(limit))));
            poll_fn(|context| {
                let slept = began.elapsed();
                if !slept.is_zero() || alarm.as_mut().poll(context).is_ready() {
                    return Poll::Ready(slept);
                }
                while let Poll::Ready(Some(())) = self.jobs.poll_next_unpin(context) {}
                TURN.set(Some((began, context.waker().clone())));
                Poll::Pending
            })
            .await
        });
        self.clock = now + slept.as_micros() as u64;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _runtime = self.runtime.enter();
        self.jobs.clear();
    }
}

pub(crate) struct Scheduler {
    /// By host.
    processes: Vec<Option<Process>>,
    net: Net,
    random: Random,
}

impl Scheduler {
    pub(crate) fn new(net: Net, random: Random) -> Scheduler {
        let processes = net.hosts().map(|_| None).collect();
        Scheduler { processes, net, random }
    }

    /// Replaces the process of a host by one without jobs, which reads a packet at most `sleep_max` after it was sent.
    pub(crate) fn start(&mut self, host: HostId, sleep_max: u64) -> Result<()> {
        self.kill(host);
        let mut builder = Builder::new_current_thread();
        builder
            .enable_time()
            .start_paused(true)
            .on_thread_unpark(end_turn_if_time_has_passed);
        let _seed = self.random.next_u64().to_le_bytes();
        #[cfg(tokio_unstable)]
        builder
            .rng_seed(tokio::runtime::RngSeed::from_bytes(&_seed))
            .unhandled_panic(tokio::runtime::UnhandledPanic::ShutdownRuntime);
        self.processes[host] = Some(Process {
            jobs: FuturesUnordered::new(),
            runtime: builder.build()?,
            span: tracing::error_span!("host", name = self.net.name(host)),
            clock: 0,
            last_input: now_micros(),
            sleep_max,
            is_paused: false,
        });
        Ok(())
    }

    pub(crate) fn spawn(&self, host: HostId, job: impl Future<Output = ()> + 'static) -> Result<()> {
        let process = self.processes[host].as_ref();
        process
            .context("a job for a host without a process")?
            .jobs
            .push(job.boxed_local());
        Ok(())
    }

    /// Like SIGKILL.
    pub(crate) fn kill(&mut self, host: HostId) {
        self.processes[host] = None;
        self.net.clear_name_cache(host);
    }

    /// Like SIGSTOP or SIGCONT.
    pub(crate) fn set_paused(&mut self, host: HostId, is_paused: bool) {
        if let Some(process) = &mut self.processes[host] {
            process.is_paused = is_paused;
        }
    }

    /// Runs every turn that is due before `end`.
    pub(crate) fn run_until(&mut self, end: u64) {
        while let now = now_micros()
            && now < end
        {
            let mut next = end;
            for (host, process) in self.processes.iter_mut().enumerate() {
                let Some(process) = process.as_mut().filter(|it| !it.is_paused) else {
                    continue;
                };
                if process.clock <= now {
                    let (has_input, next_packet) = self.net.deliver(host);
                    if has_input {
                        process.last_input = now;
                    }
                    let idle = (now - process.last_input).max(2 * MILLISECOND).min(process.sleep_max);
                    process.turn(now, next_packet.map_or(idle, |due| idle.min(due - now)));
                }
                next = next.min(process.clock);
            }
            set_now(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::cluster::millis;
    use crate::trace::Trace;

    #[test]
    fn timers_fire_on_time_except_while_their_process_is_paused_or_dead() {
        let random = crate::random::stream(1, "test");
        let net = Net::new(
            vec!["host".into()],
            MILLISECOND,
            random.clone(),
            Default::default(),
            Trace::new(None).unwrap(),
        );
        let (mut scheduler, fired) = (Scheduler::new(net, random), Arc::new(Mutex::new(Vec::new())));
        let log = fired.clone();
        let ticks = async move {
            loop {
                sleep(millis(7)).await;
                log.lock().unwrap().push(now_micros() / MILLISECOND);
            }
        };
        scheduler.start(0, 20 * MILLISECOND).unwrap();
        scheduler.spawn(0, async { drop(tokio::spawn(ticks)) }).unwrap();
        for (is_paused, until) in [(false, 15), (true, 100), (false, 110)] {
            scheduler.set_paused(0, is_paused);
            scheduler.run_until(until * MILLISECOND);
        }
        scheduler.kill(0);
        scheduler.run_until(200 * MILLISECOND);
        assert_eq!(*fired.lock().unwrap(), [7, 14, 100, 107]);
    }
}
