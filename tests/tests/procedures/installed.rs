//! The cluster of the pages, from `init` and `join`: three masters, two agents, an operator's laptop, and frameworks with
//! identities.

use anyhow::{Context, Result};
use cluster_tests::page::{edit, section};

use crate::procedures::framework::Framework;
use crate::procedures::site::{AGENTS, Kept, LAPTOP, MASTER_LIST, MASTERS, Site};

/// The first token in the output of a command.
pub(crate) fn token_in(output: &str) -> Result<&str> {
    let token = output.split_whitespace().find(|word| word.starts_with("mesoraft1-"));
    token.with_context(|| format!("no token in: {output}"))
}

impl Site {
    /// Ends with a task of each framework on each agent.
    pub(crate) fn install(&mut self) -> Result<()> {
        self.run_on("m1", "mesoraft init --cluster=prod --agent=false")?;
        self.join_masters()?;
        AGENTS.into_iter().try_for_each(|host| self.add_agent(host))?;
        self.enroll(&self.defaults, "defaults", "'*'")?;
        self.enroll(&self.checkpointing, "checkpointing", "web")?;
        self.relaunch(&AGENTS, Kept::All)
    }

    /// Adds the other two masters to m1, and gives the laptop an identity.
    pub(crate) fn join_masters(&self) -> Result<()> {
        MASTERS[1..].iter().try_for_each(|host| self.add_master("m1", host))?;
        let [create, join] = section("masters.md", "Where to run commands")?.commands(0)?;
        self.run(&self.with_token("m1", &create, &join)?)?;
        self.wait_until_healthy().map(drop)
    }

    pub(crate) fn add_agent(&self, host: &str) -> Result<()> {
        let page = section("agents.md", "Add an agent")?;
        let join = self.with_token(LAPTOP, &page.block(0)?, &page.block(1)?)?;
        self.run_on(host, &edit(&join, "web-7", host)?).map(drop)
    }

    /// `operator` is the machine on which the token is created.
    pub(crate) fn add_master(&self, operator: &str, host: &str) -> Result<()> {
        let [create, join] = section("masters.md", "Add a master")?.commands(0)?;
        self.run_on(host, &self.with_token(operator, &create, &join)?).map(drop)
    }

    /// Runs `create` on a machine, and returns `commands` with its token in place of `TOKEN`.
    pub(crate) fn with_token(&self, host: &str, create: &str, commands: &str) -> Result<String> {
        edit(commands, "TOKEN", token_in(&self.run_on(host, create)?)?)
    }

    /// A further framework with an identity.
    pub(crate) fn framework(&self, name: &str) -> Result<Framework> {
        let framework = self.new_framework(name);
        self.enroll(&framework, name, "'*'")?;
        Ok(framework)
    }

    /// Gives a framework an identity in the directory `name`, and starts it.
    pub(crate) fn enroll(&self, framework: &Framework, name: &str, role: &str) -> Result<()> {
        self.run(&format!(
            "mesoraft tokens create framework {name} --roles={role} --users=root --dir={name}"
        ))?;
        framework.authenticate(&self.path(name))?;
        framework.restart(MASTER_LIST);
        Ok(())
    }

    /// Appends lines to the settings of a service.
    pub(crate) fn set(&self, host: &str, service: &str, lines: &str) -> Result<()> {
        self.run_on(host, &format!("echo '{lines}' >> /etc/mesoraft/{service}"))
            .map(drop)
    }

    /// Deletes the lines that start with `start` from the settings of a service.
    pub(crate) fn unset(&self, host: &str, service: &str, start: &str) -> Result<()> {
        let file = format!("/etc/mesoraft/{service}");
        self.run_on(host, &format!("grep '^{start}' {file}; sed -i '\\|^{start}|d' {file}"))
            .map(drop)
    }

    /// Also checks that the service stops in order.
    pub(crate) fn restart(&self, host: &str, service: &str) -> Result<()> {
        let status = "systemctl show --value --property=ExecMainStatus";
        let commands = format!("systemctl restart mesoraft-{service}; test $({status} mesoraft-{service}) = 0");
        self.run_on(host, &commands).map(drop)
    }
}
