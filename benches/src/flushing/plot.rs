//! Plots memory and disk space over the number of recorded tasks.

use super::Sample;
use crate::plot::Plot;

fn line(samples: &[Sample], bytes_of: fn(&Sample) -> u64) -> Vec<(f64, f64)> {
    samples.iter().map(|sample| (sample.tasks as f64, bytes_of(sample) as f64)).collect()
}

pub(super) fn svg(flushed: &[Sample], kept: &[Sample]) -> String {
    let plot = Plot {
        title: "A chain of no-op tasks recorded in the control store",
        x_label: "tasks recorded",
        x_tick: |tasks| format!("{:.2} M", tasks / 1e6),
        y_tick: |bytes| format!("{:.0} MiB", bytes / f64::from(1 << 20)),
        lines: vec![
            ("memory, nothing deleted, in memory", line(kept, |sample| sample.memory_bytes)),
            ("memory, old lineage deleted, on disk", line(flushed, |sample| sample.memory_bytes)),
            ("disk, old lineage deleted; at the end all of it", line(flushed, |sample| sample.disk_bytes)),
        ],
    };
    plot.svg()
}
