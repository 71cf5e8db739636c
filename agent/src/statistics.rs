//! What containers use: from their cgroups where they have them, else from the table of processes.
//!
//! Must never be asked on the agent's loop: it reads many small files.

use std::collections::HashMap;
use std::path::Path;

use proto::v1::ResourceStatistics;

use crate::book::ListedContainer;
use crate::cgroup::linked;

/// Fills the statistics of containers in.
pub(crate) fn fill(containers: &mut [ListedContainer], timestamp: f64) {
    // Read once, and only where somebody needs it.
    let mut table = None;
    for listed in containers {
        let (volumes, sandbox): (Vec<_>, Vec<_>) = listed.disk.drain(..).partition(|disk| disk.persistence.is_some());
        let mut sum = ResourceStatistics {
            disk_limit_bytes: sandbox.first().and_then(|disk| disk.limit_bytes),
            disk_used_bytes: sandbox.first().and_then(|disk| disk.used_bytes),
            disk_statistics: volumes,
            timestamp,
            cpus_limit: listed.limits.0,
            // Exact: far below 2^53.
            mem_limit_bytes: listed.limits.1.map(|bytes| bytes as u64),
            ..Default::default()
        };
        let mut is_known = false;
        for (pid, cgroup) in &listed.processes {
            let own = cgroup.as_deref().and_then(of_cgroup);
            let own = own.or_else(|| table.get_or_insert_with(ProcessTable::read).of_task(*pid));
            if let Some(own) = own {
                add(&mut sum, &own);
                is_known = true;
            }
            let slices = cgroup.iter().filter_map(|cgroup| linked(cgroup).ok()).flatten();
            for usage in slices.filter_map(|slice| of_cgroup(&slice)) {
                add(&mut sum, &usage);
            }
        }
        listed.container.resource_statistics = is_known.then_some(sum);
    }
}

fn add(sum: &mut ResourceStatistics, other: &ResourceStatistics) {
    fn plus<T: std::ops::Add<Output = T> + Copy>(a: &mut Option<T>, b: Option<T>) {
        *a = match (*a, b) {
            (Some(a), Some(b)) => Some(a + b),
            (a, b) => a.or(b),
        };
    }
    plus(&mut sum.cpus_user_time_secs, other.cpus_user_time_secs);
    plus(&mut sum.cpus_system_time_secs, other.cpus_system_time_secs);
    plus(&mut sum.cpus_nr_periods, other.cpus_nr_periods);
    plus(&mut sum.cpus_nr_throttled, other.cpus_nr_throttled);
    plus(&mut sum.cpus_throttled_time_secs, other.cpus_throttled_time_secs);
    plus(&mut sum.mem_total_bytes, other.mem_total_bytes);
    plus(&mut sum.mem_rss_bytes, other.mem_rss_bytes);
    plus(&mut sum.mem_anon_bytes, other.mem_anon_bytes);
    plus(&mut sum.mem_file_bytes, other.mem_file_bytes);
    plus(&mut sum.mem_mapped_file_bytes, other.mem_mapped_file_bytes);
    plus(&mut sum.processes, other.processes);
    plus(&mut sum.threads, other.threads);
}

/// Numbers of a group of version 2; `None` if it has none, or none of processor time.
fn of_cgroup(path: &Path) -> Option<ResourceStatistics> {
    let read = |name: &str| std::fs::read_to_string(path.join(name)).ok();
    let number = |name: &str| read(name)?.trim().parse::<u64>().ok();
    let cpu = fields(&read("cpu.stat")?);
    let memory = read("memory.stat").map(|text| fields(&text)).unwrap_or_default();
    let seconds = |name: &str| cpu.get(name).map(|micros| *micros as f64 / 1e6);
    let count = |name: &str| cpu.get(name).and_then(|count| u32::try_from(*count).ok());
    let processes = read("cgroup.procs").map(|text| text.lines().count());
    Some(ResourceStatistics {
        cpus_user_time_secs: seconds("user_usec"),
        cpus_system_time_secs: seconds("system_usec"),
        cpus_nr_periods: count("nr_periods"),
        cpus_nr_throttled: count("nr_throttled"),
        cpus_throttled_time_secs: seconds("throttled_usec"),
        mem_total_bytes: number("memory.current"),
        mem_rss_bytes: memory.get("anon").copied(),
        mem_anon_bytes: memory.get("anon").copied(),
        mem_file_bytes: memory.get("file").copied(),
        mem_mapped_file_bytes: memory.get("file_mapped").copied(),
        processes: processes.and_then(|count| u32::try_from(count).ok()),
        threads: number("pids.current").and_then(|count| u32::try_from(count).ok()),
        ..Default::default()
    })
    // A group without the memory controller says less than the table of processes.
    .filter(|own| own.mem_total_bytes.is_some())
}

/// Lines of a name and a number.
fn fields(text: &str) -> HashMap<String, u64> {
    let field = |line: &str| {
        let (name, value) = line.split_once(' ')?;
        Some((name.to_owned(), value.trim().parse().ok()?))
    };
    text.lines().filter_map(field).collect()
}

/// All processes of the host at one moment.
#[derive(Debug, Default)]
struct ProcessTable {
    by_id: HashMap<i32, Process>,
    children: HashMap<i32, Vec<i32>>,
}

/// One line of the table. Times in ticks; those of children that have ended included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Process {
    parent: i32,
    user_ticks: u64,
    system_ticks: u64,
    threads: u32,
    resident_pages: u64,
}

impl ProcessTable {
    fn read() -> Self {
        let mut table = ProcessTable::default();
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        for entry in entries {
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else {
                continue;
            };
            // It may have ended just now.
            let stat = std::fs::read_to_string(entry.path().join("stat"));
            if let Some(process) = stat.ok().and_then(|stat| Process::parse(&stat)) {
                table.children.entry(process.parent).or_default().push(pid);
                table.by_id.insert(pid, process);
            }
        }
        table
    }

    /// A task with everything that belongs to it. What it leaves behind is adopted by its parent, the supervisor, which has
    /// nothing else.
    fn of_task(&self, pid: i32) -> Option<ResourceStatistics> {
        let supervisor = self.by_id.get(&pid)?.parent;
        let mut found = self.children.get(&supervisor)?.clone();
        let mut next = 0;
        while let Some(pid) = found.get(next) {
            next += 1;
            let children = self.children.get(pid).cloned().unwrap_or_default();
            found.extend(children);
        }
        let members = found.iter().filter_map(|pid| self.by_id.get(pid));
        let sum = |value: fn(&Process) -> u64| members.clone().map(value).sum::<u64>();
        let ticks_per_second = rustix::param::clock_ticks_per_second() as f64;
        let resident = sum(|process| process.resident_pages) * rustix::param::page_size() as u64;
        Some(ResourceStatistics {
            cpus_user_time_secs: Some(sum(|process| process.user_ticks) as f64 / ticks_per_second),
            cpus_system_time_secs: Some(sum(|process| process.system_ticks) as f64 / ticks_per_second),
            mem_total_bytes: Some(resident),
            mem_rss_bytes: Some(resident),
            processes: u32::try_from(found.len()).ok(),
            threads: u32::try_from(sum(|process| process.threads.into())).ok(),
            ..Default::default()
        })
    }
}

impl Process {
    /// Reads `/proc/[pid]/stat`. Source: proc(5); the fields are counted from the one behind the command.
    fn parse(stat: &str) -> Option<Self> {
        let fields: Vec<&str> = stat.get(stat.rfind(')')? + 1..)?.split_whitespace().collect();
        let number = |index: usize| fields.get(index)?.parse::<i64>().ok();
        let count = |index: usize| number(index).map(|value| u64::try_from(value).unwrap_or(0));
        Some(Process {
            parent: i32::try_from(number(1)?).ok()?,
            user_ticks: count(11)? + count(13)?,
            system_ticks: count(12)? + count(14)?,
            threads: u32::try_from(number(17)?).ok()?,
            resident_pages: count(21)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_read_whatever_its_name() {
        let stat =
            "42 (a) b (c)) S 7 42 42 0 -1 4194560 100 0 0 0 11 5 3 2 20 0 4 0 9000 1000000 250 18446744073709551615";
        let expected = Process {
            parent: 7,
            user_ticks: 14,
            system_ticks: 7,
            threads: 4,
            resident_pages: 250,
        };
        assert_eq!(Process::parse(stat), Some(expected));
        assert_eq!(Process::parse("42 (a"), None);
    }

    #[test]
    fn a_task_counts_with_its_descendants_and_what_its_supervisor_adopted() {
        let mut table = ProcessTable::default();
        // 1 ─ supervisor 2 ─┬─ task 3 ─ child 5; another supervisor 6 ─ task 7
        //                   └─ orphan 4
        for (pid, parent) in [(2, 1), (3, 2), (4, 2), (5, 3), (6, 1), (7, 6)] {
            table.children.entry(parent).or_default().push(pid);
            let process = Process {
                parent,
                threads: 2,
                ..Default::default()
            };
            table.by_id.insert(pid, process);
        }
        let found = table.of_task(3).unwrap();
        assert_eq!((found.processes, found.threads), (Some(3), Some(6)));
        assert_eq!(table.of_task(99), None);
    }

    #[test]
    fn the_numbers_of_a_cgroup_are_taken_where_it_counts_memory() {
        let group = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(group.path().join(name), text).unwrap();
        write(
            "cpu.stat",
            "usage_usec 3500000\nuser_usec 2500000\nsystem_usec 1000000\nnr_periods 5\n",
        );
        assert_eq!(of_cgroup(group.path()), None);
        write("memory.current", "4096\n");
        write("memory.stat", "anon 1024\nfile 2048\n");
        write("pids.current", "3\n");
        write("cgroup.procs", "10\n11\n");
        let found = of_cgroup(group.path()).unwrap();
        assert_eq!(
            (found.cpus_user_time_secs, found.cpus_system_time_secs),
            (Some(2.5), Some(1.0))
        );
        assert_eq!((found.mem_total_bytes, found.mem_rss_bytes), (Some(4096), Some(1024)));
        assert_eq!(
            (found.processes, found.threads, found.cpus_nr_periods),
            (Some(2), Some(3), Some(5))
        );
    }
}
