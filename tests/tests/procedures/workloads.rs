//! resources.md, tasks.md, and the commands of why-not.md and web-ui.md.

use anyhow::{Result, ensure};
use cluster_tests::cluster::PATIENCE;
use cluster_tests::page::{edit, section};
use cluster_tests::terminal::Terminal;
use nix::sys::signal::Signal;

use crate::procedures::coverage::Test;
use crate::procedures::framework::Framework;
use crate::procedures::site::{self, AGENTS, Kept, LAPTOP, Site};

#[test]
#[ignore = "needs root, ip, jq and Python"]
fn quotas_weights_reservations_and_volumes_are_set_and_removed() -> Result<()> {
    site::run(Test::Resources, |site| {
        site.install()?;
        let quotas = section("resources.md", "Quotas and weights")?;
        site.run(&quotas.block(0)?)?;
        site.expect(&quotas.synopsis("quota list", &[])?, "web")?;
        site.expect(&quotas.synopsis("weights list", &[])?, "batch")?;
        site.expect(&section("why-not.md", "Why does it not run?")?.block(0)?, "web-7")?;
        site.relaunch(&AGENTS, Kept::All)?;
        site.run(&edit(&quotas.synopsis("quota remove", &[])?, "ROLE", "web")?)?;
        site.run(&edit(
            &quotas.synopsis("weights set", &[])?,
            "ROLE=WEIGHT…",
            "web=1,batch=1",
        )?)?;

        let reservations = section("resources.md", "Reservations and volumes")?;
        let block = reservations.block(0)?;
        let output = site.run_on("m3", &block)?;
        ensure!(output.contains(r#""disk": 500"#), "nothing is reserved: {output}");
        site.relaunch(&AGENTS, Kept::All)?;

        // The same fields undo it, in the opposite order.
        let undo = edit(&block, "/reserve", &reservations.inline("/unreserve")?)?;
        let undo = edit(&undo, "/create-volumes", &reservations.inline("/destroy-volumes")?)?;
        let mut parts: Vec<&str> = undo.split("\nmesoraft").collect();
        parts.swap(1, 2);
        let output = site.run_on("m3", &parts.join("\nmesoraft"))?;
        ensure!(!output.contains("disk"), "something is still reserved: {output}");
        site.relaunch(&AGENTS, Kept::All)
    })
}

#[test]
#[ignore = "needs root, ip, curl, jq and Python"]
fn tasks_are_run_inspected_and_stopped() -> Result<()> {
    site::run(Test::Tasks, |site| {
        site.install()?;
        run_commands(site)?;
        let marathon = site.framework("marathon")?;
        inspect_and_kill(site, &marathon)?;
        use_the_web_api(site, &marathon)?;

        let stop = section("tasks.md", "Stop tasks")?;
        start_task(&marathon, "web-3")?;
        site.run(&stop.inline("mesoraft frameworks teardown")?)?;
        marathon.expect_torn_down("web-3")?;
        site.relaunch(&AGENTS, Kept::All)?;

        let successor = site.framework("marathon")?;
        start_task(&successor, "web-4")?;
        let block = section("tasks.md", "Use the HTTP API")?.block(0)?;
        let block = edit(&edit(&block, "FRAMEWORK_ID", &successor.id()?)?, "EXECUTOR_ID", "web-4")?;
        let output = site.expect(&block, "serving\n")?;
        for wanted in [r#""tasks":"#, r#""frameworks":"#, "/stderr"] {
            ensure!(output.contains(wanted), "no {wanted} in: {output}");
        }
        successor.expect_torn_down("web-4")?;
        // The sandbox is readable whether or not the teardown has reached the agent.
        site.expect(block.rsplit("\n\n").next().unwrap_or_default(), "serving\n")?;
        site.relaunch(&AGENTS, Kept::All)?;

        site.run(&stop.inline("mesoraft agents drain")?)?;
        site.wait_for("mesoraft agents list", "drained")?;
        site.run("mesoraft agents reactivate web-7")?;
        site.relaunch(&["web-7"], Kept::Nothing)
    })
}

fn start_task(framework: &Framework, task: &str) -> Result<()> {
    framework.launch(task, "web-7")?;
    framework.expect_running(task)
}

fn run_commands(site: &mut Site) -> Result<()> {
    let [hello, server] = section("tasks.md", "Run a command")?.commands(0)?;
    site.expect(&hello, "hello")?;
    site.start("server", &server)?;
    site.wait_for(
        "curl -s $(mesoraft tasks list | grep -oE '[^ ]+:3[12][0-9]{3}')",
        "stdout",
    )?;
    site.signal("server", Signal::SIGINT)?;
    ensure!(site.wait_for_exit("server")?.code() == Some(130));
    Ok(())
}

fn inspect_and_kill(site: &mut Site, marathon: &Framework) -> Result<()> {
    start_task(marathon, "web-1")?;
    let [
        list,
        failed,
        unhealthy,
        by_name,
        show,
        follow,
        stderr,
        files,
        exec,
        frameworks,
        framework,
    ] = section("tasks.md", "Inspect tasks")?.commands(0)?;
    for (command, wanted) in [
        (list, "web-1"),
        (failed, ""),
        (unhealthy, ""),
        (by_name, "web-1"),
        (show, "web-7"),
        (stderr, ""),
        (files, "stdout"),
        (frameworks, "marathon"),
        (framework, &marathon.id()?),
    ] {
        site.expect(&command, wanted)?;
    }
    site.start("follower", &follow)?;
    site.wait_for_log("follower", "serving")?;
    let mut terminal = Terminal::start(&mut site.shell(LAPTOP, &exec)?)?;
    terminal.wait_for("# ", PATIENCE)?;
    terminal.write("cat stdout; exit\n")?;
    terminal.wait_for("serving", PATIENCE)?;
    ensure!(terminal.wait_for_exit(PATIENCE)?.success(), "{}", terminal.seen());

    site.run(&section("tasks.md", "Stop tasks")?.inline("mesoraft tasks kill")?)?;
    marathon.expect_ended("web-1")?;
    ensure!(site.wait_for_exit("follower")?.success());
    Ok(())
}

fn use_the_web_api(site: &mut Site, marathon: &Framework) -> Result<()> {
    start_task(marathon, "web-2")?;
    let block = |heading| {
        let block = section("../reference/web-ui.md", heading)?.block(0)?;
        let block = block.replace("TASK_ID", "web-2");
        anyhow::Ok(block.replace("FRAMEWORK_ID", &marathon.id()?))
    };
    site.start("download", &block("Logs and files")?)?;
    site.wait_for_log("download", "serving")?;
    site.run(&block("Changes")?)?;
    marathon.expect_ended("web-2")?;
    ensure!(site.wait_for_exit("download")?.success());
    site.expect_failure("mesoraft run --name=web-failing -- false", "TASK_FAILED")?;
    site.wait_for(&block("JSON")?, "web-failing").map(drop)
}
