//! The tables and the plot.

use actinic_bench_harness::table;
use actinic_plot::{Line, Plot};

use crate::{graph::Shape, systems::Runner, Outcome};

/// The efficiency of one system on one shape.
pub(crate) struct Curve {
    pub(crate) runner: Runner,
    pub(crate) shape: &'static str,
    /// The length of a task in microseconds, ascending, and the efficiency in percent.
    pub(crate) points: Vec<(f64, f64)>,
}

fn length(us: f64) -> String {
    match us {
        ..10.0 => format!("{us:.1} µs"),
        ..1_000.0 => format!("{us:.0} µs"),
        _ => format!("{:.1} ms", us / 1e3),
    }
}

/// METG(50 %), the minimum effective task granularity: the task length above which the efficiency stays over 50 %. It is interpolated
/// over the logarithm of the length.
fn metg(points: &[(f64, f64)]) -> Option<String> {
    let Some(last_below) = points.iter().rposition(|(_, percent)| *percent < 50.0) else {
        return points.first().map(|(us, _)| format!("< {}", length(*us)));
    };
    let (short_us, low_percent) = points[last_below];
    let Some((long_us, high_percent)) = points.get(last_below + 1) else {
        return Some(format!("> {}", length(short_us)));
    };
    let part_of_step = (50.0 - low_percent) / (high_percent - low_percent);
    let crossing_us = short_us * (long_us / short_us).powf(part_of_step);
    Some(length(crossing_us))
}

/// The efficiency of the first point whose length is near 100 µs.
fn efficiency_at_100_us(points: &[(f64, f64)]) -> Option<String> {
    let (_, percent) = points.iter().find(|(us, _)| (75.0..133.0).contains(us))?;
    Some(format!("{percent:.0} %"))
}

pub(crate) fn print_tables(shapes: &[Shape], runners: &[Runner], curves: &[Curve]) {
    type Cell = fn(&[(f64, f64)]) -> Option<String>;
    let tables: [(&str, Cell); 2] = [("METG(50 %)", metg), ("efficiency at 100 µs", efficiency_at_100_us)];
    let names: Vec<&str> = runners.iter().map(|runner| runner.name()).collect();
    for (title, cell) in tables {
        table::print_header(title, &names);
        for shape in shapes {
            let row = curves.iter().filter(|curve| curve.shape == shape.name);
            let cells: Vec<String> = row.map(|curve| cell(&curve.points).unwrap_or_default()).collect();
            table::print_row(shape.name, &cells);
        }
    }
}

pub(crate) fn plot(shape: &Shape, cpus: usize, curves: &[Curve]) -> Outcome<String> {
    let mut lines = Vec::new();
    for curve in curves.iter().filter(|curve| curve.shape == shape.name) {
        let is_actinic = matches!(curve.runner, Runner::Embedded | Runner::Workers | Runner::TwoNodes);
        let prefix = if is_actinic { "Actinic, " } else { "" };
        lines.push(Line { name: format!("{prefix}{}", curve.runner.name()), points: curve.points.clone() });
    }
    let title = format!("Task Bench: {}, {} tasks wide, on {cpus} cores", shape.name, shape.width);
    Plot { title: &title, x: "length of a task (µs)", y: "efficiency (%)", lines, log: false }.svg_over_log_x()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metg_is_the_last_crossing_of_a_half() {
        assert_eq!(metg(&[(0.1, 55.0), (1.0, 40.0), (100.0, 60.0)]).as_deref(), Some("10 µs"));
        assert_eq!(metg(&[(1.0, 70.0)]).as_deref(), Some("< 1.0 µs"));
        assert_eq!(metg(&[(1.0, 70.0), (2e3, 30.0)]).as_deref(), Some("> 2.0 ms"));
    }
}
