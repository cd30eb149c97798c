//! The figures of the runtime itself, from `actinic-bench` and `actinic-scale`.

use actinic_plot::short;
use serde::Deserialize;

use crate::{page::Block, programs::output, Options, Outcome};

/// A row of `actinic-bench --json`.
#[derive(Deserialize)]
struct Row {
    name: String,
    value: Option<f64>,
    unit: String,
    reference: Option<String>,
    reference_value: Option<f64>,
    ratio: Option<f64>,
    error: Option<String>,
}

impl Row {
    /// A figure with the unit of this row.
    fn show(&self, value: Option<f64>) -> String {
        let Some(value) = value else { return String::new() };
        if self.unit == "s" {
            format!("{:.1?}", std::time::Duration::from_secs_f64(value))
        } else {
            // The unit `1/s` is shown as `/s`.
            format!("{} {}", short(value), self.unit.trim_start_matches('1'))
        }
    }

    fn cells(self) -> Outcome<Vec<String>> {
        if let Some(error) = self.error {
            return Err(format!("{}: {error}", self.name).into());
        }
        let ratio = self.ratio.map(|ratio| format!("{ratio:.2}")).unwrap_or_default();
        Ok(vec![
            self.name.clone(),
            self.show(self.value),
            self.reference.clone().unwrap_or_default(),
            self.show(self.reference_value),
            ratio,
        ])
    }
}

fn bench(options: &Options, arguments: &[&str]) -> Outcome<String> {
    let mut command = options.program("actinic-bench")?;
    command.args(arguments);
    if options.quick {
        command.arg("--quick");
    }
    output(&mut command)
}

fn rows(options: &Options, patterns: &[&str]) -> Outcome {
    let mut rows: Vec<Row> = Vec::new();
    for pattern in patterns {
        let printed = bench(options, &["--json", "--only", pattern])?;
        let found: Vec<Row> = serde_json::from_str(&printed)?;
        if found.is_empty() {
            return Err(format!("actinic-bench has no row `{pattern}`").into());
        }
        rows.extend(found);
    }
    let rows = rows.into_iter().map(Row::cells).collect::<Outcome<_>>()?;
    Ok(vec![Block::table(&["operation", "Actinic", "reference in the same run", "", "ratio; above 1 is better"], rows)])
}

fn with_plot(options: &Options, printed: String, plot: Option<&str>) -> Outcome {
    let mut blocks = vec![Block::Output(printed)];
    if let Some(name) = plot {
        let svg = std::fs::read_to_string(options.out.join(name))?;
        blocks.push(Block::Svg(svg));
    }
    Ok(blocks)
}

fn simulated(options: &Options, figure: &str, plot: Option<&str>) -> Outcome {
    let mut command = options.program("actinic-scale")?;
    let printed = output(command.args([figure, "--nodes", options.size("10", "1000")]))?;
    with_plot(options, printed, plot)
}

pub(crate) fn locality(options: &Options) -> Outcome {
    rows(options, &["by locality"])
}

pub(crate) fn simulated_locality(options: &Options) -> Outcome {
    simulated(options, "locality", Some("sim-scale-8a.svg"))
}

pub(crate) fn empty_tasks(options: &Options) -> Outcome {
    rows(options, &["empty tasks", "tasks of four drivers"])
}

pub(crate) fn simulated_empty_tasks(options: &Options) -> Outcome {
    simulated(options, "empty-tasks", Some("sim-scale-8b.svg"))
}

pub(crate) fn object_store(options: &Options) -> Outcome {
    rows(options, &["put small", "put large", "put 100 MB"])
}

pub(crate) fn failover(options: &Options) -> Outcome {
    let printed = bench(options, &["--failover"])?;
    with_plot(options, printed, Some("failover.svg"))
}

pub(crate) fn flushing(options: &Options) -> Outcome {
    let printed = bench(options, &["--flushing"])?;
    with_plot(options, printed, Some("flushing.svg"))
}

pub(crate) fn recovery(options: &Options) -> Outcome {
    let printed = bench(options, &["--recovery"])?;
    with_plot(options, printed, Some("recovery.svg"))
}

pub(crate) fn simulated_allreduce(options: &Options) -> Outcome {
    simulated(options, "allreduce", Some("sim-scale-12b.svg"))
}

pub(crate) fn simulated_simulation(options: &Options) -> Outcome {
    simulated(options, "simulation", None)
}
