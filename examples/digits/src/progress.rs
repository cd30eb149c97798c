//! Shows the progress of the training, and the steps of each node.

use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use crate::report;

/// The time between two progress lines if the output is not a terminal.
const LINE_EVERY: Duration = Duration::from_millis(1_000);

/// The steps of one node.
struct OfNode {
    id: String,
    name: String,
    steps: usize,
    bar: ProgressBar,
}

/// Progress bars on a terminal, otherwise a line from time to time.
pub(crate) struct Progress {
    bars: MultiProgress,
    total: ProgressBar,
    nodes: Vec<OfNode>,
    steps: usize,
    next_line_at: Instant,
    learned: String,
}

fn bar(template: &str, len: usize) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is well-formed");
    ProgressBar::new(len as u64).with_style(style.progress_chars("━╸─"))
}

impl Progress {
    /// Shows `steps` steps, with a line for each known node.
    pub(crate) fn new(steps: usize, nodes: &[String]) -> Self {
        let bars = MultiProgress::new();
        let total = bars.add(bar("   {bar:36.cyan/blue} {pos}/{len} steps  {msg}  {elapsed}", steps));
        let next_line_at = Instant::now() + LINE_EVERY;
        let mut progress = Self { bars, total, nodes: Vec::new(), steps, next_line_at, learned: String::new() };
        for node in nodes {
            progress.find_or_add(node);
        }
        progress
    }

    fn find_or_add(&mut self, node: &str) -> &mut OfNode {
        if let Some(at) = self.nodes.iter().position(|known| known.id == node) {
            return &mut self.nodes[at];
        }
        let at = self.nodes.len();
        let name = format!("node {} ({node:.8})", at + 1);
        let bar = self.bars.add(bar("   {prefix} {bar:20.green/black} {pos:>5} steps  {msg}", self.steps));
        bar.set_prefix(name.clone());
        self.nodes.push(OfNode { id: node.to_owned(), name, steps: 0, bar });
        &mut self.nodes[at]
    }

    /// Returns the displayed name of a node. An unknown node gets a name and a bar.
    pub(crate) fn name(&mut self, node: &str) -> String {
        self.find_or_add(node).name.clone()
    }

    /// Shows a note at the line of a node.
    pub(crate) fn note(&mut self, node: &str, what: &str) {
        self.find_or_add(node).bar.set_message(what.to_owned());
    }

    /// Counts a step that a node has completed.
    pub(crate) fn step(&mut self, node: &str) {
        let of_node = self.find_or_add(node);
        of_node.steps += 1;
        of_node.bar.inc(1);
        self.total.inc(1);
        if !report::on_terminal() && Instant::now() > self.next_line_at {
            self.next_line_at = Instant::now() + LINE_EVERY;
            self.print_line();
        }
    }

    fn print_line(&self) {
        let nodes: Vec<String> = self.nodes.iter().map(|node| format!("{}: {}", node.name, node.steps)).collect();
        println!("   {:>5} of {} steps   {}   {}", self.total.position(), self.steps, nodes.join(", "), self.learned);
    }

    /// Shows the current loss and accuracy.
    pub(crate) fn learned(&mut self, loss: f32, accuracy: f64) {
        self.learned = format!("loss {loss:.3}, reads {:.1} %", accuracy * 100.0);
        self.total.set_message(self.learned.clone());
    }

    /// Prints a line above the bars.
    pub(crate) fn say(&self, line: &str) {
        if report::on_terminal() {
            // A failure of the output does not matter.
            let _ = self.bars.println(line);
        } else {
            println!("{line}");
        }
    }

    /// Removes the bars, and leaves the summary of each node.
    pub(crate) fn finish(self) {
        let _ = self.bars.clear();
        self.print_line();
    }
}
