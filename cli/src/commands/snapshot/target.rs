//! A file that gets its name once it is whole and on the disk, and that only its owner can read.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Seek};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use tempfile::{NamedTempFile, TempDir};

/// Stands for standard output.
const STANDARD_OUTPUT: &str = "-";

/// Where a snapshot goes.
#[derive(Debug)]
pub(crate) struct Target {
    /// What is written until then.
    part: NamedTempFile,
    /// `None`: standard output.
    name: Option<PathBuf>,
    overwrites: bool,
}

impl Target {
    /// Errors: a file of this name may not be written; nothing was.
    pub(crate) fn new(name: &Path, overwrites: bool) -> anyhow::Result<Self> {
        if name.as_os_str() == STANDARD_OUTPUT {
            if io::stdout().is_terminal() {
                bail!("a snapshot is binary data: redirect standard output to a file or a pipe");
            }
            let part = NamedTempFile::new().context("cannot write a temporary file")?;
            return Ok(Target {
                part,
                name: None,
                overwrites,
            });
        }
        match fs::metadata(name) {
            Ok(there) if !there.is_file() => bail!("{} exists and is not a regular file", name.display()),
            Ok(_) if !overwrites => bail!("{} already exists: --overwrite replaces it", name.display()),
            _ => {}
        }
        let mut prefix = OsString::from(".");
        prefix.push(
            name.file_name()
                .with_context(|| format!("{} is not a file name", name.display()))?,
        );
        let part = tempfile::Builder::new()
            .prefix(&prefix)
            .suffix(".part")
            .tempfile_in(parent(name));
        Ok(Target {
            part: part.with_context(|| format!("cannot write {}", name.display()))?,
            name: Some(name.to_owned()),
            overwrites,
        })
    }

    /// An empty, private directory on the same disk, for as long as it is kept.
    pub(super) fn scratch(&self) -> io::Result<TempDir> {
        crate::private::temporary_directory(".mesoraft-", parent(self.part.path()))
    }

    /// What is to become the snapshot.
    pub(crate) fn file(&mut self) -> &mut File {
        self.part.as_file_mut()
    }

    /// Forgets what was written.
    pub(super) fn begin_anew(&mut self) -> io::Result<()> {
        self.file().set_len(0)?;
        self.file().rewind()
    }

    /// Gives the file its name, or its bytes to standard output.
    pub(crate) fn keep(mut self) -> anyhow::Result<()> {
        let Some(name) = self.name else {
            let file = self.part.as_file_mut();
            file.rewind()?;
            io::copy(file, &mut io::stdout().lock()).context("cannot write to standard output")?;
            return Ok(());
        };
        let kept = || -> io::Result<()> {
            self.part.as_file().sync_all()?;
            match self.overwrites {
                true => self.part.persist(&name)?,
                false => self.part.persist_noclobber(&name)?,
            };
            File::open(parent(&name))?.sync_all()
        };
        kept().with_context(|| format!("cannot write {}", name.display()))
    }
}

fn parent(name: &Path) -> &Path {
    let parent = name.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect()
    }

    #[test]
    fn a_file_has_its_name_only_when_it_is_whole_and_is_its_owners() {
        let folder = tempfile::tempdir().unwrap();
        let name = folder.path().join("a.snapshot");
        let mut dropped = Target::new(&name, false).unwrap();
        dropped.file().write_all(b"half").unwrap();
        assert!(!name.exists());
        drop(dropped);
        assert!(names(folder.path()).is_empty());
        let mut kept = Target::new(&name, false).unwrap();
        kept.file().write_all(b"wrong").unwrap();
        kept.begin_anew().unwrap();
        kept.file().write_all(b"all").unwrap();
        let scratch = kept.scratch().unwrap();
        assert_eq!(scratch.path().metadata().unwrap().permissions().mode() & 0o777, 0o700);
        drop(scratch);
        kept.keep().unwrap();
        assert_eq!(fs::read(&name).unwrap(), b"all");
        assert_eq!(names(folder.path()), ["a.snapshot"]);
        assert_eq!(fs::metadata(&name).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn nothing_is_replaced_unless_that_was_said() {
        let folder = tempfile::tempdir().unwrap();
        let name = folder.path().join("a.snapshot");
        let late = Target::new(&name, false).unwrap();
        fs::write(&name, "former").unwrap();
        assert!(
            Target::new(&name, false)
                .unwrap_err()
                .to_string()
                .contains("--overwrite")
        );
        assert!(late.keep().is_err());
        assert_eq!(fs::read(&name).unwrap(), b"former");
        Target::new(&name, true).unwrap().keep().unwrap();
        assert_eq!(fs::read(&name).unwrap(), b"");
        for other in [
            folder.path(),
            Path::new("/dev/null"),
            &folder.path().join("no/such/folder"),
        ] {
            assert!(Target::new(other, true).is_err(), "{}", other.display());
        }
    }
}
