//! `Presence`: shows other writers that a run is alive, so that they leave the run's files alone.
//!
//! In a local folder, a run holds a lock, and is the only writer. In an object store, a run rewrites its *sign*, the object
//! `_running-TOKEN`, at an interval. A run that wrongly counts as ended fails at its commit, so a wrong timeout cannot lose or duplicate
//! rows.

use std::{
    fs::{self, File},
    sync::mpsc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use actinic::library::FileLock;

use crate::{
    store::{concurrently, Conditional, Location, Revision},
    Result,
};

pub(super) const LOCK: &str = "_lock";
pub(super) const RUNNING: &str = "_running-";
/// The interval at which a run rewrites its sign. GCS allows only one write per second for each name.
const BEAT: Duration = Duration::from_secs(2);
/// A run that has not rewritten its sign for this time counts as ended.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(200);
/// The maximum number of retries of a put that tests the store's conditions.
const RETRIES_MAX: u32 = 3;

/// How the store orders the changes of a manifest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Guard {
    Lock,
    ConditionalPut,
    None,
}

pub(super) struct Presence {
    folder: Location,
    pub(super) token: String,
    pub(super) guard: Guard,
    _lock: Option<FileLock>,
    /// The thread that rewrites the sign, with a sender. The thread ends when the sender is dropped.
    beats: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

pub(super) fn sign_of(folder: &Location, token: &str) -> Location {
    folder.join(&format!("{RUNNING}{token}"))
}

/// Whether the store enforces conditional puts. Some servers ignore the condition.
///
/// `sign` must exist. A store that enforces the conditions then refuses both test puts.
fn checks_conditions(sign: &Location) -> Result<bool> {
    let refuses_creation = is_refused(sign, None)?;
    if !refuses_creation {
        return Ok(false);
    }
    is_refused(sign, Some(&Revision::unknown()))
}

/// Whether the store refuses a conditional put of `sign`.
fn is_refused(sign: &Location, expected: Option<&Revision>) -> Result<bool> {
    // A put is retried here: MinIO closes the connection after a refusal, and the client does not retry a conditional put that finds its
    // connection closed.
    let mut retries = 0;
    loop {
        match sign.put_if(b"0".into(), expected) {
            Ok(outcome) => return Ok(outcome == Conditional::Refused),
            Err(_) if retries < RETRIES_MAX => retries += 1,
            Err(error) => return Err(error),
        }
    }
}

impl Presence {
    pub(super) fn begin(folder: &Location) -> Result<Self> {
        let token = actinic::new_id();
        let mut presence = Self { folder: folder.clone(), token, guard: Guard::None, _lock: None, beats: None };
        if let Location::Local(path) = folder.join(LOCK) {
            let file = File::options().create(true).append(true).open(path).map_err(|error| folder.error(error))?;
            let lock = presence._lock.insert(FileLock::from(file));
            match lock.try_lock() {
                Ok(()) => presence.guard = Guard::Lock,
                Err(fs::TryLockError::WouldBlock) => return Err(folder.error("another run writes to it")),
                // The file cannot be locked at all, so the guard stays `Guard::None`.
                Err(fs::TryLockError::Error(_)) => {}
            }
            return Ok(presence);
        }
        let sign = sign_of(folder, &presence.token);
        sign.put(b"0".into())?;
        let (stop, stopped) = mpsc::channel();
        let thread_sign = sign.clone();
        let beat = move || {
            let mut count: u64 = 0;
            while stopped.recv_timeout(BEAT) == Err(mpsc::RecvTimeoutError::Timeout) {
                count += 1;
                // An error is ignored here. If the store stays unreachable, the commit reports that.
                let _ = thread_sign.put(count.to_string().into());
            }
            let _ = thread_sign.remove();
        };
        let thread = std::thread::Builder::new().name("data-write".to_owned()).spawn(beat);
        let thread = thread.map_err(|error| folder.error(error))?;
        presence.beats = Some((stop, thread));
        let has_conditional_puts = checks_conditions(&sign)?;
        if has_conditional_puts {
            presence.guard = Guard::ConditionalPut;
        }
        Ok(presence)
    }

    /// The tokens of the runs that have ended. In an object store, it watches each run's sign until the sign changes or disappears, for
    /// `SILENCE_MAX` at most.
    pub(super) fn ended(&self, tokens: &[String]) -> Result<Vec<String>> {
        let answers = concurrently(tokens, |token| self.has_ended(token))?;
        Ok(tokens.iter().zip(answers).filter(|(_, has_ended)| *has_ended).map(|(token, _)| token.clone()).collect())
    }

    fn has_ended(&self, token: &str) -> Result<bool> {
        let sign = sign_of(&self.folder, token);
        let Some(first_beat) = sign.read()? else { return Ok(true) };
        let is_local = self.beats.is_none();
        if is_local {
            return Ok(true);
        }
        let began = Instant::now();
        while began.elapsed() < SILENCE_MAX {
            std::thread::sleep(POLL);
            let Some(latest_beat) = sign.read()? else { return Ok(true) };
            if latest_beat != first_beat {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.beats.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
