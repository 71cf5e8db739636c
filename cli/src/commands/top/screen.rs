//! What `top` shows, and what keys do to it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::ControlFlow;

use pages::ansi;
use pages::page::{OverviewPage, TaskItem};
use pages::text::{amount, count, usage_notes, used};
use pages::view::{List, Measurement, TaskRow, Usage};
use user_text::printable;

use crate::commands::tasks::table;
use crate::output::fields;

const ESCAPE: &str = "\x1b";
const CONTROL_C: &str = "\x03";
/// Width of the bar of a resource.
const BAR: usize = 12;
/// The most urgent problems leave room for the tasks.
const PROBLEMS_MAX: usize = 3;
/// Lines that page up and page down move by.
const PAGE: isize = 10;

/// What has to be read for the screen.
#[derive(Clone, PartialEq)]
pub(super) enum Subject {
    Cluster { search: String, with_ended: bool },
    ByName { search: String, with_ended: bool },
    Agents,
    Details(TaskRow),
    Log(TaskRow, &'static str),
}

pub(super) enum Content {
    Cluster(Box<OverviewPage>, List<TaskItem>),
    Text(Vec<String>),
}

#[derive(Default)]
pub(super) struct Screen {
    overview: Vec<String>,
    tasks: Vec<TaskItem>,
    tasks_total: usize,
    selected: usize,
    search: String,
    is_searching: bool,
    with_ended: bool,
    /// What is shown in place of the cluster.
    opened: Option<Subject>,
    text: Vec<String>,
    /// Lines from the top of details, or from the end of a log.
    scrolled: usize,
    /// Why what is shown is out of date.
    error: Option<String>,
}

impl Screen {
    pub(super) fn subject(&self) -> Subject {
        let (search, with_ended) = (self.search.clone(), self.with_ended);
        match &self.opened {
            None => Subject::Cluster { search, with_ended },
            Some(Subject::ByName { .. }) => Subject::ByName { search, with_ended },
            Some(opened) => opened.clone(),
        }
    }

    pub(super) fn update(&mut self, content: anyhow::Result<Content>) {
        self.error = None;
        match content {
            Err(error) => self.error = Some(format!("{error:#}")),
            Ok(Content::Text(text)) => self.text = text,
            Ok(Content::Cluster(view, tasks)) => {
                // The selection stays with its task while others come and go.
                let old = self.tasks.get(self.selected);
                let same = old.and_then(|old| {
                    tasks
                        .items
                        .iter()
                        .position(|task| identity(&task.task) == identity(&old.task))
                });
                self.selected = same.unwrap_or(self.selected.min(tasks.items.len().saturating_sub(1)));
                (self.overview, self.tasks_total, self.tasks) = (overview(&view), tasks.total, tasks.items);
            }
        }
    }

    /// Heeds the keys in `typed`; breaks when the person quits.
    pub(super) fn press(&mut self, mut typed: &str) -> ControlFlow<()> {
        while let Some(first) = typed.chars().next() {
            // The sequence of a special key ends with a letter or a tilde.
            let sequence = typed
                .strip_prefix("\x1b[")
                .and_then(|rest| rest.find(|end| ('@'..='~').contains(&end)));
            let key;
            (key, typed) = typed.split_at(sequence.map_or(first.len_utf8(), |end| end + 3));
            match key {
                CONTROL_C => return ControlFlow::Break(()),
                _ if self.is_searching => self.edit_search(key),
                "q" => return ControlFlow::Break(()),
                "k" | "\x1b[A" => self.move_down(-1),
                "j" | "\x1b[B" => self.move_down(1),
                "\x1b[5~" => self.move_down(-PAGE),
                "\x1b[6~" => self.move_down(PAGE),
                "\r" => self.open(Subject::Details),
                "l" => self.open(|task| Subject::Log(task, "stdout")),
                "e" => self.open(|task| Subject::Log(task, "stderr")),
                "g" => self.show(Some(Subject::ByName {
                    search: self.search.clone(),
                    with_ended: self.with_ended,
                })),
                "h" => self.show(Some(Subject::Agents)),
                "a" => self.with_ended = !self.with_ended,
                "/" => (self.is_searching, self.opened, self.search) = (true, None, String::new()),
                ESCAPE if self.opened.is_some() => self.opened = None,
                ESCAPE => self.search.clear(),
                _ => {}
            }
        }
        ControlFlow::Continue(())
    }

    fn edit_search(&mut self, key: &str) {
        match key {
            "\r" => self.is_searching = false,
            ESCAPE => (self.is_searching, self.search) = (false, String::new()),
            "\x7f" | "\x08" => drop(self.search.pop()),
            _ if key.starts_with(char::is_control) => {}
            _ => self.search.push_str(key),
        }
    }

    fn open(&mut self, subject: fn(TaskRow) -> Subject) {
        self.show(self.tasks.get(self.selected).map(|task| subject(task.task.clone())));
    }

    fn show(&mut self, subject: Option<Subject>) {
        (self.opened, self.text, self.scrolled) = (subject, Vec::new(), 0);
    }

    fn move_down(&mut self, lines: isize) {
        let (position, lines, length) = match self.opened {
            None => (&mut self.selected, lines, self.tasks.len()),
            Some(Subject::Log(..)) => (&mut self.scrolled, -lines, self.text.len()),
            Some(_) => (&mut self.scrolled, lines, self.text.len()),
        };
        *position = position.saturating_add_signed(lines).min(length.saturating_sub(1));
    }

    /// One line for each row of the terminal.
    pub(super) fn lines(&self, rows: usize, width: usize) -> Vec<String> {
        let room = rows.saturating_sub(2);
        let mut marked = None;
        let (mut lines, title) = match &self.opened {
            Some(Subject::Log(task, name)) => {
                let first = self.text.len().saturating_sub(room + self.scrolled);
                (self.text[first..].to_vec(), format!("{name} of {}", task.id))
            }
            Some(_) => (self.text.iter().skip(self.scrolled).cloned().collect(), String::new()),
            None => {
                let visible = room.saturating_sub(self.overview.len() + 2).max(1);
                let first = self.selected / visible * visible;
                marked = (!self.tasks.is_empty()).then_some(self.overview.len() + 2 + self.selected - first);
                let tasks = table::compact(self.tasks.iter().skip(first).take(visible));
                let mut title = format!("{} of {}", self.tasks.len(), count(self.tasks_total as u64, "task"));
                if self.is_searching || !self.search.is_empty() {
                    title += &format!("  /{}", self.search);
                }
                for note in usage_notes(
                    self.tasks
                        .get(self.selected)
                        .and_then(|task| task.condition.usage.as_ref()),
                ) {
                    title += &format!("  {note}");
                }
                ([self.overview.clone(), tasks].join(&String::new()), title)
            }
        };
        lines.resize(room, String::new());
        lines.push(
            self.error
                .as_ref()
                .map_or(title, |error| format!("NOT UP TO DATE: {error}")),
        );
        lines.push("enter open  l/e stdout/err  / find  a all  g group  h hosts  esc back  q quit".to_owned());
        let styled = lines.iter().enumerate().map(|(row, line)| {
            if row < room && matches!(self.opened, Some(Subject::Log(..))) {
                return colored(line, width.saturating_sub(1));
            }
            let line = printable(line, width.saturating_sub(1));
            match Some(row) == marked || (row == room && self.error.is_some()) {
                true => format!("\x1b[7m{line}\x1b[m"),
                false => line,
            }
        });
        styled.collect()
    }
}

/// Task ids are unique only within a framework, and can be reused.
fn identity(task: &TaskRow) -> (&str, &str, u64) {
    (&task.framework.id, &task.id, task.launched_at)
}

/// A line of a log with its colors, and without the sequences that do anything else.
fn colored(line: &str, mut width: usize) -> String {
    let mut shown = String::new();
    for (plain, sequence) in ansi::split(line) {
        shown += &printable(plain, width);
        let Some(left) = width.checked_sub(plain.chars().count()) else {
            break;
        };
        width = left;
        if ansi::is_style(sequence) {
            shown += sequence;
        }
    }
    shown + "\x1b[m"
}

/// `0.3 of 2 cpus, 1 GiB of 4 GiB mem allocated`, and its footnote.
fn actual_usage(view: &OverviewPage) -> Vec<(&str, String)> {
    let Some(usage) = &view.usage else {
        return Vec::new();
    };
    let figures = Measurement::RESOURCES.map(|name| {
        let allocated = view.measured_allocation.get(name).copied().unwrap_or(0.0);
        format!("{} of {} {name}", used(name, usage), amount(name, allocated))
    });
    vec![
        ("used", figures.join(", ") + " allocated"),
        ("", usage_notes([usage]).concat()),
    ]
}

fn overview(view: &OverviewPage) -> Vec<String> {
    let mut tasks = vec![table::counts(&view.tasks)];
    for (count, what) in [
        (view.unhealthy_tasks, "unhealthy"),
        (view.failed_tasks, "failed in the last hour"),
    ] {
        tasks.extend((count > 0).then(|| format!("{count} {what}")));
    }
    tasks.retain(|part| !part.is_empty());
    let leader = view.leader.as_ref().map_or("no master", |leader| &leader.address);
    let quorum = &view.quorum;
    let head = [
        ("cluster", view.cluster.clone()),
        (
            "masters",
            format!(
                "{leader} leads; {} of {} healthy, {} more may fail",
                quorum.healthy, quorum.voters, quorum.failure_tolerance
            ),
        ),
        ("agents", states(&view.agents)),
        ("frameworks", states(&view.frameworks)),
        ("tasks", tasks.join("; ")),
    ];
    let resources = view.resources.iter().map(|usage| (usage.name.as_str(), bar(usage)));
    let problems = view
        .problems
        .iter()
        .take(PROBLEMS_MAX)
        .map(|problem| ("PROBLEM", problem.text.clone()));
    fields(
        head.into_iter()
            .chain(resources)
            .chain(actual_usage(view))
            .chain(problems),
    )
}

fn states(counts: &BTreeMap<impl Display, u64>) -> String {
    table::counts(
        &counts
            .iter()
            .map(|(state, count)| (state.to_string(), *count))
            .collect(),
    )
}

fn bar(usage: &Usage) -> String {
    let cells = |value: f64| ((value / usage.total * BAR as f64).round() as usize).min(BAR);
    let taken = format!(
        "{:+<1$}",
        "#".repeat(cells(usage.used)),
        cells(usage.used + usage.offered)
    );
    let [allocated, offered, free] = [usage.used, usage.offered, usage.free()].map(|value| amount(&usage.name, value));
    format!("[{taken:.<BAR$}] {allocated} allocated, {offered} offered, {free} free")
}
