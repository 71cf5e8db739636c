//! `mesoraft top`: the overview in a terminal. This file reads keys and pages; [`screen`] decides what is shown.

mod screen;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use client::Operator;
use pages::path;
use pages::text::usage_notes;
use pages::view::File;

use self::screen::{Content, Screen, Subject};
use super::tasks::by_name;
use super::{agents, tasks};
use crate::credential::MasterFlags;
use crate::output::write;
use crate::shutdown::StopSignals;
use crate::terminal::{self, RawMode};
use crate::views::{self, DETAILS, of_task};
use crate::watch::INTERVAL;

/// After this long without an answer the screen says so.
const PATIENCE: Duration = Duration::from_secs(5);
/// The rows that can be scrolled through; other tasks are found by searching.
const ROWS_MAX: usize = 200;
/// The alternate screen, without cursor and without wrapping of lines; and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// Flags of `top`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    masters: MasterFlags,
}

/// Runs until the person quits.
pub(crate) fn main(args: Args) -> anyhow::Result<ExitCode> {
    super::run_command(async {
        let operator = args.masters.operator().await?.with_limit(PATIENCE);
        let mut stop = StopSignals::catch()?;
        let _raw = RawMode::enter().context("top is interactive; in scripts, use `status` and `tasks list`")?;
        draw(ENTER)?;
        let result = tokio::select! {
            result = run(&operator) => result,
            _ = stop.next() => Ok(()),
        };
        result.and(draw(LEAVE)).map(|()| ExitCode::SUCCESS)
    })
}

fn draw(text: &str) -> anyhow::Result<()> {
    write(text.as_bytes()).map(drop)
}

async fn run(operator: &Operator) -> anyhow::Result<()> {
    let (mut screen, mut keys) = (Screen::default(), terminal::input());
    // Keys are heeded while a master takes its time.
    let mut reading = Box::pin(read(operator, screen.subject(), Duration::ZERO));
    loop {
        let (rows, columns) = terminal::size();
        let lines = screen.lines(rows.into(), columns.into());
        draw(&format!("\x1b[H\x1b[K{}", lines.join("\r\n\x1b[K")))?;
        tokio::select! {
            content = &mut reading => {
                screen.update(content);
                reading.set(read(operator, screen.subject(), INTERVAL));
            }
            typed = keys.recv() => {
                let Some(typed) = typed else { return Ok(()) };
                let before = screen.subject();
                if screen.press(&String::from_utf8_lossy(&typed?)).is_break() {
                    return Ok(());
                }
                if screen.subject() != before {
                    reading.set(read(operator, screen.subject(), Duration::ZERO));
                }
            }
        }
    }
}

fn filter(search: &str, with_ended: bool) -> [(&str, &str); 3] {
    [
        ("q", search),
        ("state", if with_ended { "" } else { "active" }),
        DETAILS,
    ]
}

async fn read(operator: &Operator, subject: Subject, pause: Duration) -> anyhow::Result<Content> {
    tokio::time::sleep(pause).await;
    Ok(match subject {
        Subject::Cluster { search, with_ended } => Content::Cluster(
            views::read(operator, path::OVERVIEW, &[DETAILS]).await?,
            views::list(operator, path::TASKS, &filter(&search, with_ended), ROWS_MAX).await?,
        ),
        Subject::ByName { search, with_ended } => Content::Text(by_name::lines(
            &crate::views::list(
                operator,
                pages::path::TASKS_BY_NAME,
                &filter(&search, with_ended),
                ROWS_MAX,
            )
            .await?,
        )),
        Subject::Agents => Content::Text(agents::show::usage_table(
            &views::list(operator, path::AGENTS, &[DETAILS], ROWS_MAX).await?,
        )),
        Subject::Details(task) => {
            let page = tasks::page(operator, &task, &[DETAILS]).await?;
            Content::Text([tasks::table::details(&page), usage_notes(&page.condition.usage)].concat())
        }
        Subject::Log(task, name) => {
            let file: File = views::read(operator, path::FILE, &of_task(&task, &[("path", name)])).await?;
            Content::Text(file.part.text.lines().map(str::to_owned).collect())
        }
    })
}
