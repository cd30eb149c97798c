//! The final report: the loss over time, the confusion matrix, the misread digits, and the recovery from the loss of a node.

use std::{collections::BTreeMap, io::IsTerminal};

use owo_colors::{OwoColorize, Style};

use crate::{
    data::{Digits, CLASSES, SIDE},
    Again, Loss, Place,
};

/// Whether the output is a terminal.
pub(crate) fn on_terminal() -> bool {
    std::io::stdout().is_terminal()
}

/// Returns `text` in `style` if the output is a terminal and colours are not disabled (<https://no-color.org>).
pub(crate) fn paint(text: impl std::fmt::Display, style: Style) -> String {
    if on_terminal() && std::env::var_os("NO_COLOR").is_none() {
        text.style(style).to_string()
    } else {
        text.to_string()
    }
}

pub(crate) fn heading(text: &str) {
    println!("\n{}", paint(text, Style::new().bold()));
}

/// The values as a line of small bars, on a logarithmic scale.
pub(crate) fn bars(values: &[f32]) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    const HEIGHT_MAX: usize = BARS.len() - 1;
    let logs = values.iter().map(|value| value.max(1e-6).ln());
    let low = logs.clone().fold(f32::MAX, f32::min);
    let high = logs.clone().fold(f32::MIN, f32::max);
    let span = (high - low).max(f32::EPSILON);
    let mut line = String::new();
    for log in logs {
        let share = (log - low) / span;
        let height = (share * HEIGHT_MAX as f32).round() as usize;
        line.push(BARS[height.min(HEIGHT_MAX)]);
    }
    line
}

/// Prints the confusion matrix.
pub(crate) fn confusion(truth: &[u8], read: &[u8]) {
    let mut counts = [[0; CLASSES]; CLASSES];
    for (&digit, &read_as) in truth.iter().zip(read) {
        counts[usize::from(digit)][usize::from(read_as)] += 1;
    }
    heading("What each digit (rows) was read as (columns)");
    println!("      {}", (0..CLASSES).map(|digit| format!("{digit:>4}")).collect::<String>());
    for (digit, row) in counts.iter().enumerate() {
        let cells = row.iter().enumerate().map(|(read_as, &count)| match count {
            0 => paint(format!("{:>4}", "·"), Style::new().dimmed()),
            _ if read_as == digit => paint(format!("{count:>4}"), Style::new().green().bold()),
            _ => paint(format!("{count:>4}"), Style::new().red().bold()),
        });
        let cells: String = cells.collect();
        let total: i32 = row.iter().sum();
        let share = 100.0 * f64::from(row[digit]) / f64::from(total.max(1));
        println!("   {digit}  {cells}   {share:5.1} %");
    }
}

/// Prints up to five misread images side by side. Returns the number of misread images.
pub(crate) fn mistakes(test: &Digits, read: &[u8]) -> usize {
    let truth = test.labels.as_slice();
    let wrong: Vec<usize> = (0..test.len()).filter(|&at| truth[at] != read[at]).collect();
    if wrong.is_empty() {
        heading("Not one was read wrong.");
        return 0;
    }
    heading(&format!("{} of {} were read wrong", wrong.len(), test.len()));
    let shown = &wrong[..wrong.len().min(5)];
    let titles = shown.iter().map(|&at| {
        let title = format!("{} read as {}", truth[at], read[at]);
        format!("{title:<width$}", width = SIDE * 2 + 4)
    });
    println!("   {}", titles.collect::<String>().trim_end());
    for y in 0..SIDE {
        let mut line = String::new();
        for &at in shown {
            let start = y * SIDE;
            let row = &test.images.row(at)[start..start + SIDE];
            line.extend(row.iter().flat_map(|&ink| [shade(ink); 2]));
            line.push_str("    ");
        }
        println!("   {}", line.trim_end());
    }
    wrong.len()
}

/// Prints what was lost with the node, and how the cluster recovered.
pub(crate) fn recovery(loss: &Loss, again: &[Again], shown: usize) {
    let Loss { node, pid, server_before, server_after, server_back, under_way } = loss;
    heading("The node that was killed");
    println!("   lost       node {node:.8}, process {pid}, its workers, and the parameter server");
    println!("   under way  {under_way} steps on all nodes");
    let steps = again.iter().map(|(step, from, to)| format!("step {step} ({from:.8} → {to:.8})"));
    let listed = steps.take(shown).collect::<Vec<_>>().join(", ");
    let more = if again.len() > shown { ", .." } else { "" };
    match again.len() {
        0 => println!("   ran again  no step that had started; steps that were waiting there ran on other nodes"),
        count => println!("   ran again  {count} steps that had begun: {listed}{more}"),
    }
    if let Some(Place { node: new_node, pushes }) = server_after {
        println!(
            "   server     restarted on node {new_node:.8} after {} ms; it had {} pushes before, and {pushes} at its first answer",
            server_back.as_millis(),
            server_before.pushes
        );
    }
}

/// Prints the shards that were computed again. `makers` has the nodes that have made each shard.
pub(crate) fn computed_again(makers: &BTreeMap<usize, Vec<String>>) {
    for (shard, nodes) in makers.iter().filter(|(_, nodes)| nodes.len() > 1) {
        let nodes: Vec<String> = nodes.iter().map(|node| format!("{node:.8}")).collect();
        println!("   images     part {} was lost with its node and computed again ({})", shard + 1, nodes.join(" → "));
    }
}

fn shade(ink: f32) -> char {
    const SHADES: &[u8] = b" .:-=+*#%@";
    const LEVEL_MAX: usize = SHADES.len() - 1;
    let level = (ink * LEVEL_MAX as f32).round() as usize;
    char::from(SHADES[level.min(LEVEL_MAX)])
}
