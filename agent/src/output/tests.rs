use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;

use proto::v1::Parameter;

use super::discard::discard;
use super::reader::{self, Part};
use super::settings::OutputSettings;
use super::writer::Writer;
use super::*;
use crate::spec::Rotation;

const MIB: u64 = 1 << 20;

fn writer(directory: &Path, stream: &'static str, rotation: Option<(u64, u32)>) -> Writer {
    let rotation = rotation.map(|(file_bytes, files)| Rotation { file_bytes, files });
    Writer::open(
        directory,
        stream,
        None,
        rotation,
        Box::new(|| panic!("output was lost")),
    )
    .unwrap()
}

fn read(directory: &Path, offset: u64) -> Part {
    let open = |age| File::open(directory.join(file_name("stdout", age))).ok();
    reader::read(open(0).unwrap(), open, true, offset, 1 << 16).unwrap()
}

/// The offset of the oldest byte that is left, and all from there.
fn read_all(directory: &Path) -> (u64, Vec<u8>) {
    let (first, mut all) = (read(directory, 0).offset, Vec::new());
    loop {
        let part = read(directory, first + all.len() as u64);
        assert_eq!(part.offset, first + all.len() as u64);
        if part.data.is_empty() {
            assert_eq!(part.size, part.offset);
            return (first, all);
        }
        all.extend(part.data);
    }
}

fn lines(count: u64) -> Vec<u8> {
    (0..count)
        .flat_map(|number| format!("line {number}\n").into_bytes())
        .collect()
}

fn used(path: &Path) -> u64 {
    path.metadata().unwrap().blocks() * 512
}

#[test]
fn files_stay_within_their_limits_and_read_as_one() {
    let text = [lines(500), vec![b'x'; 3000], lines(500)].concat();
    for (files, chunk) in [(1, 100), (2, 1), (3, 700), (3, 1 << 16), (100, 13)] {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = writer(folder.path(), "stdout", Some((1024, files)));
        text.chunks(chunk).for_each(|chunk| writer.write_all(chunk).unwrap());
        let sizes: Vec<_> = fs::read_dir(folder.path())
            .unwrap()
            .map(|it| it.unwrap().metadata().unwrap().len())
            .collect();
        assert!(
            sizes.len() <= files as usize && sizes.iter().all(|size| *size <= 1024),
            "{sizes:?}"
        );
        let (first, kept) = read_all(folder.path());
        assert_eq!((kept.len() as u64, first == 0), (sizes.iter().sum(), files == 100));
        assert_eq!(kept, text[first as usize..]);
        if chunk > 1024 {
            assert!(kept.starts_with(b"line "), "a file begins with a line");
        }
    }
}

#[test]
fn every_file_ends_with_a_line_however_the_writes_divide_them() {
    for chunk in [1, 7, 13, 512, 1023, 4096] {
        let folder = tempfile::tempdir().unwrap();
        let mut writer = writer(folder.path(), "stdout", Some((1024, 100)));
        lines(2_000)
            .chunks(chunk)
            .for_each(|chunk| writer.write_all(chunk).unwrap());
        for file in fs::read_dir(folder.path()).unwrap() {
            assert!(fs::read(file.unwrap().path()).unwrap().ends_with(b"\n"), "{chunk}");
        }
        assert_eq!(read_all(folder.path()), (0, lines(2_000)));
    }
}

#[test]
fn output_is_discarded_only_when_the_disk_is_about_to_fill() {
    for (available, growth, expected) in [
        (160, 0, None),
        (140, 20, None),
        (140, 100, Some(50..=80)),
        (900, 500, None),
        (30, 0, Some(0..=34)),
        (0, 0, Some(16..=64)),
    ] {
        let space = crate::disk::Space {
            usage: 0.0,
            is_exhausted: available == 0,
            available_bytes: available * MIB,
            free_bytes: available * MIB,
            total_bytes: 2_000 * MIB,
            free_inodes: None,
        };
        let bytes = space.output_to_discard(0.1, growth * MIB);
        assert_eq!(
            bytes.map(|it| it.start() / MIB..=it.end() / MIB),
            expected,
            "{available}, {growth}"
        );
    }
}

#[test]
fn a_reader_gets_every_byte_once_while_the_files_rotate() {
    let (folder, text) = (tempfile::tempdir().unwrap(), lines(20_000));
    let mut writer = writer(folder.path(), "stdout", Some((4096, 60)));
    std::thread::scope(|scope| {
        scope.spawn(|| text.chunks(1000).for_each(|chunk| writer.write_all(chunk).unwrap()));
        let mut all = Vec::new();
        while all.len() < text.len() {
            let part = read(folder.path(), all.len() as u64);
            assert_eq!(part.offset, all.len() as u64);
            all.extend(part.data);
        }
        assert!(all == text);
    });
}

#[test]
fn the_largest_writers_lose_their_oldest_output_and_are_told() {
    let (folder, text) = (tempfile::tempdir().unwrap(), lines(1_000_000));
    let [plain, group, small] = ["plain", "group", "small"].map(|name| folder.path().join(name));
    let member = group.join("tasks/a");
    for (directory, rotation, length) in [(&plain, None, 10), (&member, Some((2 * MIB, 9)), 8), (&small, None, 3)] {
        fs::create_dir_all(directory).unwrap();
        drop(writer(directory, "stderr", None));
        writer(directory, "stdout", rotation)
            .write_all(&text[..length << 20])
            .unwrap();
    }
    let sandboxes = [plain.clone(), group, small.clone()];
    assert_eq!(discard(&sandboxes, 20 * MIB..=30 * MIB), 0, "it would not help");
    let freed = discard(&sandboxes, MIB..=8 * MIB);
    assert!(freed.abs_diff(8 * MIB) < MIB / 8, "{freed}");
    for (directory, length) in [(&plain, 10), (&member, 8)] {
        let (first, kept) = read_all(directory);
        assert!((kept.len() as u64).abs_diff(5 * MIB) < MIB / 8, "{}", kept.len());
        assert!(kept == text[first as usize..length << 20]);
        let note = fs::read_to_string(directory.join("stderr")).unwrap();
        assert!(note.ends_with("of stdout, because the agent's disk is nearly full\n"));
    }
    assert_eq!((read_all(&small).0, used(&small.join("stderr"))), (0, 0));
    discard(std::slice::from_ref(&plain), 0..=u64::MAX);
    assert!(
        used(&plain.join("stdout")).abs_diff(MIB) < MIB / 8,
        "the newest output is kept"
    );
}

#[test]
fn no_link_of_a_task_leads_to_a_file_outside_its_sandbox() {
    let folder = tempfile::tempdir().unwrap();
    let (sandbox, outside) = (folder.path().join("sandbox"), folder.path().join("outside"));
    fs::create_dir_all(sandbox.join("tasks")).unwrap();
    fs::create_dir(&outside).unwrap();
    let (victim, content) = (outside.join("stdout"), vec![b'x'; 4 << 20]);
    fs::write(&victim, &content).unwrap();
    let mut writer = writer(&sandbox, "stdout", Some((1024, 3)));
    for name in ["stdout.1", "stdout.2", ".stdout.next"] {
        symlink(&victim, sandbox.join(name)).unwrap();
    }
    writer.write_all(&lines(150)).unwrap();
    symlink(&outside, sandbox.join("tasks/a")).unwrap();
    assert_eq!(discard(std::slice::from_ref(&sandbox), 0..=u64::MAX), 0);
    fs::hard_link(&victim, sandbox.join("stderr")).unwrap();
    assert_eq!(discard(&[sandbox], 0..=u64::MAX), 0);
    assert!(fs::read(victim).unwrap() == content);
}

#[test]
fn a_task_overrides_the_operator_and_is_warned_of_what_has_no_effect() {
    let mut module = OutputSettings::default();
    let parameters = [
        ("max_stderr_size", "1MB"),
        ("logrotate_stdout_options", "rotate 9\ncompress"),
    ];
    let warnings = module.set_logrotate_module(&parameters.map(|(key, value)| (key.into(), value.into())));
    assert!(warnings.unwrap().concat().ends_with("not 'compress'"));
    let none = OutputSettings::default();
    let of = |megabytes, files| Some((megabytes * MIB, files));
    for (settings, own, expected, warning) in [
        (&none, "A=1", [None, None], ""),
        (&module, "A=1", [of(10, 10), of(1, 5)], ""),
        (
            &none,
            "CONTAINER_LOGGER_LOGROTATE_MAX_STDOUT_SIZE=2MB",
            [of(2, 5), None],
            "",
        ),
        (
            &none,
            "CONTAINER_LOGGER_MAX_STDERR_SIZE=2 mb,CONTAINER_LOGGER_LOGROTATE_STDERR_OPTIONS=rotate 0",
            [None, of(2, 1)],
            "",
        ),
        (
            &module,
            "CONTAINER_LOGGER_MAX_STDOUT_SIZE=lots",
            [of(10, 10), of(1, 5)],
            "not 'lots'",
        ),
        (
            &none,
            "CONTAINER_LOGGER_DESTINATION_TYPE=journald",
            [None, None],
            "no effect",
        ),
        (&module, "log-opt=max-size=3m", [of(3, 2); 2], ""),
        (&none, "log-opt=max-file=7,log-opt=max-size=3m", [of(3, 7); 2], ""),
        (&none, "log-driver=local", [of(20, 5); 2], ""),
        (&none, "log-opt=max-file=7", [None, None], "needs 'max-size'"),
    ] {
        let pairs = own.split(',').map(|pair| pair.split_once('=').unwrap());
        let variables: Vec<(String, String)> = pairs.map(|(key, value)| (key.into(), value.into())).collect();
        let docker: Vec<_> = variables
            .iter()
            .cloned()
            .map(|(key, value)| Parameter { key, value })
            .collect();
        let mut warnings = Vec::new();
        let rotation = settings.rotation(&variables, &docker, &mut warnings);
        assert_eq!(
            rotation.map(|it| it.map(|it| (it.file_bytes, it.files))),
            expected,
            "{own}"
        );
        assert!(
            warnings.concat().ends_with(warning) && warnings.is_empty() == warning.is_empty(),
            "{warnings:?}"
        );
    }
}
