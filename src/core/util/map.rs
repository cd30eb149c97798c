//! Runs one task for each input.

use std::iter::Fuse;

use indicatif::{ProgressBar, ProgressStyle};

use super::under_way::UnderWay;
use crate::{data::Data, error::TaskError, object_ref::ObjectRef};

/// The maximum number of concurrent tasks.
const WINDOW: usize = 10_000;

/// Whether a map shows its progress.
#[derive(Clone, Debug, Default)]
pub enum Progress {
    /// No output.
    #[default]
    Hidden,
    /// A progress bar with this title on the terminal.
    Bar(String),
}

impl Progress {
    fn bar(&self, len: Option<usize>) -> Option<ProgressBar> {
        let Self::Bar(title) = self else { return None };
        let bar = match len {
            Some(len) => ProgressBar::new(len as u64),
            None => ProgressBar::new_spinner(),
        };
        let style = ProgressStyle::with_template("{msg} [{bar:32}] {pos}/{len} {per_sec} {eta}");
        if let Ok(style) = style {
            bar.set_style(style.progress_chars("=> "));
        }
        bar.set_message(title.clone());
        Some(bar)
    }
}

/// Calls `call` for each input and returns the results in the order of the inputs. At most 10,000 tasks run at the same time.
///
/// `next` reads one input, and then more as long as no result is ready. If the inputs come slowly, `next` waits for them.
///
/// Dropping the iterator cancels the tasks of the results that it has not returned.
///
/// ```
/// use actinic::{prelude::*, util::{self, Progress}};
///
/// #[remote]
/// fn square(n: u64) -> u64 { n * n }
///
/// let rt = Runtime::init()?;
/// let squares = util::map(0..4_u64, |n| square.remote(n), Progress::Hidden).collect::<Result<Vec<_>, _>>()?;
/// assert_eq!(squares, [0, 1, 4, 9]);
/// # Ok::<(), actinic::Error>(())
/// ```
pub fn map<I, R, F>(inputs: I, call: F, progress: Progress) -> Mapped<I::IntoIter, R, F>
where
    I: IntoIterator,
    R: Data,
    F: FnMut(I::Item) -> ObjectRef<R>,
{
    let is_ordered = true;
    Mapped::new(inputs.into_iter(), call, &progress, is_ordered)
}

/// As [`map`], but returns each result as soon as it is ready.
pub fn map_unordered<I, R, F>(inputs: I, call: F, progress: Progress) -> Mapped<I::IntoIter, R, F>
where
    I: IntoIterator,
    R: Data,
    F: FnMut(I::Item) -> ObjectRef<R>,
{
    let is_ordered = false;
    Mapped::new(inputs.into_iter(), call, &progress, is_ordered)
}

/// An iterator over the results of a map.
pub struct Mapped<I, R: Data, F> {
    inputs: Fuse<I>,
    call: F,
    under_way: UnderWay<R, ()>,
    bar: Option<ProgressBar>,
}

impl<I: Iterator, R: Data, F: FnMut(I::Item) -> ObjectRef<R>> Mapped<I, R, F> {
    fn new(inputs: I, call: F, progress: &Progress, is_ordered: bool) -> Self {
        let (_, len_max) = inputs.size_hint();
        let bar = progress.bar(len_max);
        Self { inputs: inputs.fuse(), call, under_way: UnderWay::new(is_ordered), bar }
    }
}

impl<I: Iterator, R: Data, F: FnMut(I::Item) -> ObjectRef<R>> Iterator for Mapped<I, R, F> {
    type Item = Result<R, TaskError>;

    fn next(&mut self) -> Option<Self::Item> {
        // Reading an input may block for long, as for a line from a terminal. So at most one input is read while a result is ready.
        while self.under_way.len() < WINDOW {
            let Some(input) = self.inputs.next() else { break };
            self.under_way.push((self.call)(input), ());
            if self.under_way.has_next() {
                break;
            }
        }
        let (result, ()) = self.under_way.next()?;
        let value = result.get();
        if let Some(bar) = &self.bar {
            bar.inc(1);
        }
        Some(value)
    }
}

impl<I, R: Data, F> Drop for Mapped<I, R, F> {
    fn drop(&mut self) {
        self.under_way.cancel();
        if let Some(bar) = &self.bar {
            bar.finish();
        }
    }
}
