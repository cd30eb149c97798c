//! `Saver`: writes the parts of one rank in the background. `drafts.rs` describes the steps of a save.

use std::{
    fs::File,
    io::{self, Write},
    path::PathBuf,
};

use actinic::prelude::*;

use super::{
    checkpoint::invalid,
    core::is_loss,
    inbox::{request, Answer, InboxHandle, Message, Save, Stage, Unwritten},
    part::{Digest, Digester},
    TrainError,
};

#[derive(Debug)]
pub(super) struct Saver {
    inbox: InboxHandle,
    rank: usize,
    /// The stage that the latest part is known to have reached.
    stage: Stage,
}

impl From<io::Error> for Unwritten {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<TaskError> for Unwritten {
    fn from(error: TaskError) -> Self {
        if is_loss(&error) {
            Self::Lost(error.to_string())
        } else {
            Self::Failed(error.to_string())
        }
    }
}

impl Saver {
    pub(super) fn new(inbox: InboxHandle, rank: usize) -> Self {
        Self { inbox, rank, stage: Stage::Committed }
    }

    /// Waits for the commit of the previous part, and starts the thread that writes `chunks`.
    pub(super) fn begin(
        &mut self,
        save: Save,
        chunks: impl Iterator<Item = Result<Bytes, Unwritten>> + Send + 'static,
    ) -> Result<(), TrainError> {
        self.wait_for(Stage::Committed)?;
        let runtime = Runtime::current()?;
        let inbox = self.inbox.clone();
        let rank = self.rank;
        let file = match request(|| inbox.deliver(Message::Begin { rank, save }))? {
            Answer::File(path) => Some(PathBuf::from(path)),
            _ => None,
        };
        let writer = move || {
            let _entered = runtime.enter();
            let result = write(&inbox, rank, file, chunks);
            // This fails only if the group has ended.
            let _ = inbox.deliver(Message::End { rank, result }).get();
        };
        let started = std::thread::Builder::new().name("checkpoint".to_owned()).spawn(writer);
        started.map_err(|error| invalid(format!("cannot start the thread that writes it: {error}")))?;
        self.stage = Stage::Begun;
        Ok(())
    }

    /// Waits in the inbox, and not for the thread, so that a cancel ends the wait.
    pub(super) fn wait_for(&mut self, stage: Stage) -> Result<(), TaskError> {
        if self.stage < stage {
            request(|| self.inbox.wait_for(self.rank, stage))?;
            self.stage = stage;
        }
        Ok(())
    }
}

fn write(
    inbox: &InboxHandle,
    rank: usize,
    path: Option<PathBuf>,
    chunks: impl Iterator<Item = Result<Bytes, Unwritten>>,
) -> Result<Digest, Unwritten> {
    // The name is random, so the file exists here only if this machine shares the caller's folder.
    let mut file = path.and_then(|path| File::options().append(true).open(path).ok());
    let mut digester = Digester::default();
    for chunk in chunks {
        let chunk = chunk?;
        digester.add(&chunk);
        match &mut file {
            Some(file) => file.write_all(&chunk)?,
            None => drop(inbox.deliver(Message::Chunk { rank, chunk }).get()?),
        }
    }
    if let Some(file) = file {
        file.sync_data()?;
    }
    Ok(digester.finish())
}
