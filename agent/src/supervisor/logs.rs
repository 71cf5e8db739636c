//! Connects the standard output and error of a process to its sandbox.

use std::io::Write;
use std::process::Stdio;

use super::counter::Counter;
use super::launcher::Outputs;
use crate::output::STREAMS;
use crate::output::copier::Copier;
use crate::output::writer::Writer;
use crate::spec::ProcessSpec;
use crate::user::Identity;

/// `stdout` and `stderr`.
pub(super) struct Logs(pub(super) [Writer; 2]);

impl Logs {
    pub(super) fn open(spec: &ProcessSpec, owner: Option<&Identity>) -> Result<Self, String> {
        let open = |index: usize| {
            let (name, notify) = (STREAMS[index], spec.notify.clone());
            let on_loss = Box::new(move || super::poke(&notify, Counter::OutputLost.name()));
            Writer::open(&spec.sandbox, name, owner, spec.rotation[index], on_loss)
                .map_err(|error| format!("cannot open {}: {error}", spec.sandbox.join(name).display()))
        };
        Ok(Logs([open(0)?, open(1)?]))
    }

    pub(super) fn warn(&mut self, warning: &str) -> Result<(), String> {
        let line = format!("mesoraft: {warning}\n");
        self.0[1]
            .write_all(line.as_bytes())
            .map_err(|error| format!("cannot write to stderr: {error}"))
    }

    /// For a process with a terminal, which has only one stream.
    pub(super) fn into_stdout(self) -> Writer {
        let [stdout, _] = self.0;
        stdout
    }

    /// The streams of a child process. It writes a file that is not rotated itself, at no cost.
    pub(super) fn into_outputs(self) -> Result<(Outputs, Vec<Copier>), String> {
        let mut copiers = Vec::new();
        let [stdout, stderr] = self.0.map(|writer| {
            if !writer.rotates() {
                return writer.file.try_clone().map(Stdio::from);
            }
            let owner = writer.owner();
            let (pipe, copier) = Copier::start(writer)?;
            copiers.push(copier);
            // Programs open it again as /dev/stdout.
            std::os::unix::fs::fchown(&pipe, owner.map(|owner| owner.uid), None)?;
            Ok(pipe.into())
        });
        let failed = |error| format!("cannot connect the standard streams: {error}");
        let outputs = Outputs {
            stdout: stdout.map_err(failed)?,
            stderr: stderr.map_err(failed)?,
        };
        Ok((outputs, copiers))
    }
}
