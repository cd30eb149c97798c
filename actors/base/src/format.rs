//! The versions of stored formats, and the refusal of newer ones. `docs/FORMATS.md` lists the formats.
//!
//! A *mark* states the version of stored data. Data without a mark has version 1. Each later version must write its mark where these
//! checks look for it, before it changes anything else.
//!
//! # Checkpoints
//!
//! An actor that saves its state after each call may answer a call without having saved the state. Its checkpoint then consists of
//! `0xFFFFFFFF` and the reason. No release starts an actor from such a checkpoint.

use std::{fs, io, path::Path};

/// The file with the mark of a folder.
const MARK_FILE: &str = "_format";

/// The newest version of a format that this build reads.
#[derive(Clone, Copy, Debug)]
pub struct FormatVersion(pub u8);

impl FormatVersion {
    fn check(self, found: u32) -> io::Result<()> {
        let Self(supported) = self;
        if found > supported.into() {
            return Err(io::Error::other(format!(
                "it has format {found}, and this build reads formats up to {supported}; use a newer version of Actinic"
            )));
        }
        Ok(())
    }

    /// Checks a mark of decimal digits.
    ///
    /// # Errors
    /// If the version is newer, or the mark is not a number.
    pub fn check_mark(self, mark: &[u8]) -> io::Result<()> {
        let Ok(found) = String::from_utf8_lossy(mark).trim().parse() else {
            return Err(io::Error::other("its format is not a number; restore it from a backup"));
        };
        self.check(found)
    }

    /// Checks the file `_format` of a folder. The folder need not exist.
    ///
    /// # Errors
    /// As [`FormatVersion::check_mark`], or if the file cannot be read.
    pub fn check_folder(self, folder: &Path) -> io::Result<()> {
        match fs::read(folder.join(MARK_FILE)) {
            Ok(mark) => self.check_mark(&mark),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Splits a record into its version and its body, a MessagePack struct. A first byte from 1 to 127 is a mark, since no struct begins
    /// with such a byte.
    ///
    /// # Errors
    /// If the version is newer.
    pub fn split(self, record: &[u8]) -> io::Result<(u8, &[u8])> {
        let [version @ 1..128, body @ ..] = record else { return Ok((1, record)) };
        self.check(u32::from(*version))?;
        Ok((*version, body))
    }
}
