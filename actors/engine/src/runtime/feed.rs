//! `Feed`: reads the inputs of a map on a separate thread, so that the input iterator may block.

use std::{
    cell::RefCell,
    panic,
    sync::mpsc::{self, Receiver, TryRecvError},
    thread::{self, JoinHandle},
};

/// The maximum number of inputs that the thread reads ahead of the map.
const AHEAD_MAX: usize = 64;

/// The inputs of a map after `Map::read_in_thread`.
pub struct Feed<T> {
    inputs: Receiver<T>,
    /// An input that `size_hint` has received, and that `next` has not returned yet.
    peeked: RefCell<Option<T>>,
    thread: Option<JoinHandle<()>>,
}

/// Notifies the map of each input. Its drop notifies the map of the end of the inputs.
struct Bell(Box<dyn Fn() + Send>);

impl Bell {
    fn ring(&self) {
        (self.0)();
    }
}

impl Drop for Bell {
    fn drop(&mut self) {
        self.ring();
    }
}

impl<T: Send + 'static> Feed<T> {
    /// Starts the reading thread. After the feed is dropped, the thread ends when it reads its next input.
    pub fn start(inputs: impl Iterator<Item = T> + Send + 'static, ring: Box<dyn Fn() + Send>) -> Self {
        let (sender, receiver) = mpsc::sync_channel(AHEAD_MAX);
        let read = move || {
            // Declared in this order so that the channel is closed before the last ring, even after a panic.
            let bell = Bell(ring);
            let sender = sender;
            for input in inputs {
                if sender.send(input).is_err() {
                    break;
                }
                bell.ring();
            }
        };
        Self { inputs: receiver, peeked: RefCell::default(), thread: Some(thread::spawn(read)) }
    }
}

/// Whether a feed with this `size_hint` has no input at present, so that a call of `next` would wait.
pub fn is_empty(size_hint: (usize, Option<usize>)) -> bool {
    size_hint == (0, None)
}

impl<T> Iterator for Feed<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        let input = self.peeked.take().or_else(|| self.inputs.recv().ok());
        // A panic of the input iterator is resumed here. Otherwise it would look like the end of the inputs.
        if input.is_none()
            && let Some(thread) = self.thread.take()
            && let Err(payload) = thread.join()
        {
            panic::resume_unwind(payload);
        }
        input
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let mut peeked = self.peeked.borrow_mut();
        if peeked.is_some() {
            return (1, None);
        }
        match self.inputs.try_recv() {
            Ok(input) => {
                *peeked = Some(input);
                (1, None)
            }
            Err(TryRecvError::Empty) => (0, None),
            Err(TryRecvError::Disconnected) => (0, Some(0)),
        }
    }
}
