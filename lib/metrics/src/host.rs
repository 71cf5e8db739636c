//! Load and memory of the machine, from `/proc`.

use std::fs;

use crate::Sample;

/// What can be read, named `system/…` as in Mesos; the rest is left out.
pub fn samples() -> Vec<Sample> {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    figures(&load, &memory, cpus)
}

fn figures(load: &str, memory: &str, cpus: usize) -> Vec<Sample> {
    let mut figures = vec![Sample::gauge("system/cpus_total", cpus as f64)];
    let names = ["system/load_1min", "system/load_5min", "system/load_15min"];
    for (name, value) in names.into_iter().zip(load.split_whitespace()) {
        figures.extend(value.parse().ok().map(|value| Sample::gauge(name, value)));
    }
    for (name, key) in [
        ("system/mem_total_bytes", "MemTotal:"),
        ("system/mem_free_bytes", "MemFree:"),
    ] {
        let line = memory.lines().find_map(|line| line.strip_prefix(key));
        let kibibytes = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
        figures.extend(kibibytes.map(|kibibytes| Sample::gauge(name, (kibibytes * 1024) as f64)));
    }
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_s_texts_are_read() {
        let memory = "MemTotal:       16 kB\nMemFree:  4 kB\nBuffers: 1 kB\n";
        let read = figures("0.50 0.25 1.00 1/234 5678\n", memory, 2);
        let read: Vec<(&str, f64)> = read.iter().map(|sample| (sample.name.as_str(), sample.value)).collect();
        let expected = [
            ("system/cpus_total", 2.0),
            ("system/load_1min", 0.5),
            ("system/load_5min", 0.25),
            ("system/load_15min", 1.0),
            ("system/mem_total_bytes", 16_384.0),
            ("system/mem_free_bytes", 4_096.0),
        ];
        assert_eq!(read, expected);
        assert_eq!(figures("", "", 1), [Sample::gauge("system/cpus_total", 1.0)]);
    }
}
