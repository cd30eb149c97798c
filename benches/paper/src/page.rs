//! The HTML page. It needs no other file.

use std::{fmt::Write as _, fs};

use actinic_bench_harness::machine::cores;
use actinic_plot::Plot;
use comfy_table::{presets::ASCII_MARKDOWN, Table};

use crate::{Options, Outcome};

/// Where the numbers of a part come from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source {
    Measured,
    Simulated,
}

type Make = fn(&Options) -> Outcome;

#[derive(Clone, Copy)]
pub(crate) struct Section {
    pub(crate) id: &'static str,
    pub(crate) title: &'static str,
    /// The result of the paper. Empty if the paper has no such figure.
    pub(crate) paper: &'static str,
    pub(crate) parts: &'static [(Source, Make)],
}

pub(crate) enum Block {
    Text(String),
    /// The first row is the header.
    Table(Vec<Vec<String>>),
    /// The output of another program.
    Output(String),
    Svg(String),
    Failure(String),
}

impl Block {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    pub(crate) fn table(header: &[&str], rows: Vec<Vec<String>>) -> Self {
        let header = header.iter().map(|&name| name.to_owned()).collect();
        let mut table = vec![header];
        table.extend(rows);
        Self::Table(table)
    }

    pub(crate) fn plot(plot: &Plot<'_>) -> Outcome<Self> {
        plot.svg().map(Self::Svg)
    }

    pub(crate) fn print(&self) {
        match self {
            Self::Text(text) | Self::Output(text) => println!("{text}"),
            Self::Table(rows) => {
                println!("{}", Table::new().load_style(ASCII_MARKDOWN).set_header(&rows[0]).add_rows(&rows[1..]))
            }
            Self::Svg(_) => {}
            Self::Failure(error) => println!("failed: {error}"),
        }
    }

    fn html(&self) -> String {
        match self {
            Self::Text(text) => format!("<p>{}</p>", escape(text)),
            Self::Table(rows) => {
                let body: String = rows[1..].iter().map(|cells| html_row("td", cells)).collect();
                format!("<div class=wide><table>{}{body}</table></div>", html_row("th", &rows[0]))
            }
            Self::Output(text) => format!("<pre class=wide>{}</pre>", escape(text.trim_matches('\n'))),
            Self::Svg(svg) => format!("<div class=wide>{svg}</div>"),
            Self::Failure(error) => format!("<p class=failure>Failed: {}</p>", escape(error)),
        }
    }
}

fn html_row(tag: &str, cells: &[String]) -> String {
    let mut row = "<tr>".to_owned();
    for cell in cells {
        let _ = write!(row, "<{tag}>{}</{tag}>", escape(cell));
    }
    row + "</tr>"
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// The text of a file, or an empty text if the file cannot be read.
fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The value in the line `name: value` of a file.
fn field(path: &str, name: &str) -> String {
    for line in read(path).lines() {
        if let Some(rest) = line.strip_prefix(name)
            && let Some((_, value)) = rest.split_once(':')
        {
            return value.trim().to_owned();
        }
    }
    "unknown".to_owned()
}

/// Describes this machine, and its load before the measurements.
pub(crate) fn machine(is_quick: bool) -> String {
    let cores = cores();
    let memory = field("/proc/meminfo", "MemTotal");
    let kib: f64 = memory.trim_end_matches(" kB").parse().unwrap_or(0.0);
    let gib = kib / f64::from(1 << 20);
    format!(
        "Actinic {} on one machine: {cores} cores of {}, {gib:.0} GiB, Linux {}, load {} at the start. All nodes of a cluster share \
         these cores. The paper used clusters of up to 8,192 cores on AWS, so compare shapes and ratios.{}",
        env!("CARGO_PKG_VERSION"),
        field("/proc/cpuinfo", "model name"),
        read("/proc/sys/kernel/osrelease").trim(),
        read("/proc/loadavg").split(' ').next().unwrap_or_default(),
        if is_quick { " THIS IS THE SHORT FORM: its numbers mean nothing." } else { "" },
    )
}

const STYLE: &str = "body{font:16px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem;color:#1c2430}\
    h2{margin-top:3rem;border-bottom:1px solid #ccd3dc}nav{columns:2 18rem}nav a{display:block}a{color:#247}\
    .wide{overflow-x:auto;margin:1rem 0}pre{font-size:12px;line-height:1.2}table{border-collapse:collapse;font-size:14px}\
    th,td{padding:.25rem .7rem;border-bottom:1px solid #e0e5eb;text-align:right;font-variant-numeric:tabular-nums}\
    th:first-child,td:first-child{text-align:left}.failure{color:#b00;font-weight:bold}\
    .label{display:inline-block;margin:.6rem 0 0;padding:0 .6rem;border-radius:1rem;font-size:13px;font-weight:600}\
    .Paper{background:#e8e8e8}.Measured{background:#d4efdc}.Simulated{background:#fdebc8}";

/// A section with the blocks of each of its parts.
pub(crate) type Made<'a> = (&'a Section, Vec<(Source, Vec<Block>)>);

pub(crate) fn html(machine: &str, sections: &[Made<'_>]) -> String {
    let mut page = format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\
         <title>The Ray paper with Actinic</title><style>{STYLE}</style><h1>The Ray paper with Actinic</h1>\
         <p>The evaluation of Moritz et al., <i>Ray: A Distributed Framework for Emerging AI Applications</i>, OSDI 2018.</p>\
         <p>{}</p><p><span class='label Measured'>Measured</span> parts ran on this machine. \
         <span class='label Simulated'>Simulated</span> parts ran Actinic's real schedulers in virtual time, with a model of the \
         network.</p><nav>",
        escape(machine)
    );
    for (Section { id, title, .. }, _) in sections {
        let _ = write!(page, "<a href='#{id}'>{title}</a>");
    }
    page += "</nav>";
    for (Section { id, title, paper, .. }, parts) in sections {
        let _ = write!(page, "\n<h2 id='{id}'>{title}</h2>");
        if !paper.is_empty() {
            let _ = write!(page, "<p class='label Paper'>The paper</p><p>{paper}</p>");
        }
        for (source, blocks) in parts {
            let _ = write!(page, "<p class='label {source:?}'>{source:?}</p>");
            page.extend(blocks.iter().map(Block::html));
        }
    }
    page + "</html>\n"
}
