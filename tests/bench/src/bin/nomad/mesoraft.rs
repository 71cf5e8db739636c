//! A cluster from `init` and `join`. Each submission starts `mesoraft run`, which connects with TLS and subscribes.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use cluster_tests::cluster::binary;
use cluster_tests::site::Site;

use crate::System;

pub(crate) struct Mesoraft {
    site: Site,
    run: Option<Child>,
}

impl Mesoraft {
    pub(crate) fn start() -> Result<Mesoraft> {
        let site = Site::new()?;
        site.run(
            "on 1 init --agent=false
            for n in 2 3; do on $n join $(token master) --agent=false; done
            on 4 join $(token agent)",
        )?;
        Ok(Mesoraft { site, run: None })
    }
}

impl System for Mesoraft {
    fn program(&self) -> Result<PathBuf> {
        binary()
    }

    fn submit(&mut self, command: &str, count: usize) -> Result<()> {
        let mut run = Command::new(binary()?);
        run.args([
            "run",
            "--resources=cpus:0.01;mem:16",
            "--timeout=5mins",
            "--command",
            command,
        ])
        .arg(format!("--instances={count}"))
        .env(
            "MESORAFT_CONFIG",
            self.site.path("1/etc/mesoraft/identity/operator/config.toml"),
        )
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(self.site.path("run.log"))?);
        self.run = Some(run.spawn()?);
        Ok(())
    }

    fn settle(&mut self) -> Result<()> {
        if let Some(mut run) = self.run.take() {
            ensure!(
                run.wait()?.success(),
                "{}",
                std::fs::read_to_string(self.site.path("run.log"))?
            );
        }
        let script =
            "for n in 1 2 3; do ! is_gone $(pid $n master) || start $n master; done; eventually mesoraft status";
        self.site.run(script).map(drop)
    }

    fn leader_pid(&mut self) -> Result<u32> {
        Ok(self.site.run("pid $(leader 1) master")?.parse()?)
    }
}
