//! The command-line options.

use std::num::{NonZeroU64, NonZeroUsize};
use std::str::FromStr;

use clap::{error::ErrorKind, ArgAction, CommandFactory, Parser};

use crate::flushing::{Kind, Series};

/// The default number of tasks for `--flushing`, as in the paper.
const TASKS: u64 = 50_000_000;

/// The default number of runs for each row.
const RUNS: usize = 5;

/// What the command does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    List,
    /// Measure the rows.
    Run,
    /// Run one row or reference once, and print its figure. Memory is measured this way, in a separate process.
    One(String),
    /// Internal: repeat one row under `perf`, with its control pipes in this folder.
    Profile(String, std::path::PathBuf),
    /// Measure how long a client of the control store waits when the leader fails.
    Failover,
    /// Measure what the loss of nodes costs.
    Recovery,
    /// Measure what task events cost.
    TaskEvents,
    /// Measure memory and disk under endless load.
    Flushing {
        /// The number of recorded tasks.
        tasks: u64,
        replicas: usize,
    },
    /// Internal: run one series of the `Flushing` measurement.
    Series(Series),
    /// Internal: run a replica, with its id, the addresses of all replicas, and the folder.
    Replica(u64, String, std::path::PathBuf),
    /// Internal: run the keeper, which restores the state of the machine at the end. The argument is the name of a network.
    Keeper(Option<String>),
    /// Internal: print a line and wait for the end of the input. This is the floor for starting a process.
    Alive,
    /// Internal: run a driver of the cluster at this address, which submits this number of tasks on request.
    Driver(String, usize),
    /// Internal: measure a network cut from inside of this network, with the replicas' data in this folder.
    Cut(String, std::path::PathBuf),
}

/// Measures each row beside its floor or peer, in turns in the same run.
#[derive(Debug, Parser)]
#[command(args_override_self = true, override_usage = "actinic-bench [--only PATTERN] [OPTIONS]")]
pub(crate) struct Args {
    /// Rows with PATTERN in their names, or that match it if it has a * (also: ONLY=PATTERN).
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    only: Option<String>,
    /// The row with exactly this name.
    #[arg(long, value_name = "NAME")]
    pub(crate) row: Option<String>,
    /// Runs of each row and of each of its references.
    #[arg(long, value_name = "N", default_value_t = RUNS, default_value_if("quick", "true", "1"))]
    #[arg(value_parser = |word: &str| word.parse().map(NonZeroUsize::get))]
    pub(crate) runs: usize,
    /// Each row once with tiny sizes, no goals judged.
    #[arg(long)]
    pub(crate) quick: bool,
    /// The floors and peers alone.
    #[arg(long)]
    pub(crate) floors: bool,
    /// The rows that bear the names of Ray's microbenchmark.
    #[arg(long)]
    pub(crate) micro: bool,
    /// The rows of clusters of real processes alone.
    #[arg(long)]
    pub(crate) cluster: bool,
    /// The results as JSON on standard output, instead of the table and the file.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    mode_flags: ModeFlags,
    /// The number of tasks for --flushing.
    #[arg(long, value_name = "N", default_value_t = TASKS, allow_negative_numbers = true)]
    #[arg(value_parser = |word: &str| word.parse().map(NonZeroU64::get))]
    tasks: u64,
    /// The number of replicas for --flushing.
    #[arg(long, value_name = "N", default_value = "1")]
    replicas: NonZeroUsize,
    /// `cargo bench` and `cargo test` pass these to every binary.
    #[arg(long = "bench", alias = "test", hide = true)]
    _from_cargo: bool,
    #[arg(skip = Mode::Run)]
    pub(crate) mode: Mode,
}

/// The options that select a [`Mode`]. The hidden ones start child processes.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
struct ModeFlags {
    /// The names, goals and references, nothing measured.
    #[arg(long)]
    list: bool,
    /// What a client waits while a replica of the control store is killed, paused or cut off; writes failover.svg.
    #[arg(long)]
    failover: bool,
    /// What the loss of nodes costs chains of tasks and actors; writes recovery.svg.
    #[arg(long)]
    recovery: bool,
    /// What the recording of task events costs.
    #[arg(long)]
    task_events: bool,
    /// Memory and disk under endless load on the control store; writes flushing.svg.
    #[arg(long)]
    flushing: bool,
    #[arg(long, hide = true)]
    alive: bool,
    #[arg(long, hide = true)]
    one: Option<String>,
    #[arg(long, hide = true)]
    failover_keeper: Option<Option<String>>,
    #[arg(long, hide = true, action = ArgAction::Set, num_args = 2)]
    failover_cut: Vec<String>,
    #[arg(long, hide = true, action = ArgAction::Set, num_args = 2)]
    profile: Vec<String>,
    #[arg(long, hide = true, action = ArgAction::Set, num_args = 2)]
    driver: Vec<String>,
    #[arg(long, hide = true, action = ArgAction::Set, num_args = 3)]
    gcs_replica: Vec<String>,
    #[arg(long, hide = true, action = ArgAction::Set, num_args = 5)]
    flushing_series: Vec<String>,
}

impl Args {
    /// Parses the arguments without the program's name. `only` is the selection of rows from the environment; `--only` overrides
    /// it.
    ///
    /// # Errors
    /// For an unknown option, a missing or invalid value, and `--help`.
    pub(crate) fn parse(words: impl Iterator<Item = String>, only: Option<String>) -> Result<Self, clap::Error> {
        let mut args = Self::try_parse_from(std::iter::once("actinic-bench".to_owned()).chain(words))?;
        args.only = args.only.or(only);
        args.mode = args.selected_mode()?;
        Ok(args)
    }

    fn selected_mode(&self) -> Result<Mode, clap::Error> {
        let flags = &self.mode_flags;
        let mode = if let Some(row) = &flags.one {
            Mode::One(row.clone())
        } else if let Some(network) = &flags.failover_keeper {
            Mode::Keeper(network.clone())
        } else if let [network, folder] = &flags.failover_cut[..] {
            Mode::Cut(network.clone(), folder.into())
        } else if let [row, folder] = &flags.profile[..] {
            Mode::Profile(row.clone(), folder.into())
        } else if let [address, tasks] = &flags.driver[..] {
            let tasks: NonZeroUsize = number(tasks)?;
            Mode::Driver(address.clone(), tasks.get())
        } else if let [id, addresses, folder] = &flags.gcs_replica[..] {
            let id = number(id)?;
            Mode::Replica(id, addresses.clone(), folder.into())
        } else if let [kind, tasks, replicas, bytes, folder] = &flags.flushing_series[..] {
            let kind = Kind::named(kind).ok_or_else(|| invalid("series", kind))?;
            let tasks = number::<NonZeroU64>(tasks)?.get();
            let replicas = number::<NonZeroUsize>(replicas)?.get();
            let memory_bytes_max = number::<NonZeroU64>(bytes)?.get();
            Mode::Series(Series { kind, tasks, replicas, memory_bytes_max, folder: folder.into() })
        } else if flags.list {
            Mode::List
        } else if flags.failover {
            Mode::Failover
        } else if flags.recovery {
            Mode::Recovery
        } else if flags.task_events {
            Mode::TaskEvents
        } else if flags.flushing {
            Mode::Flushing { tasks: self.tasks, replicas: self.replicas.get() }
        } else if flags.alive {
            Mode::Alive
        } else {
            Mode::Run
        };
        Ok(mode)
    }

    /// Whether the row with this name is selected.
    pub(crate) fn selects(&self, name: &str) -> bool {
        self.only.as_deref().is_none_or(|pattern| matches(pattern, name))
    }
}

fn number<N: FromStr>(word: &str) -> Result<N, clap::Error> {
    word.parse().map_err(|_| invalid("number", word))
}

fn invalid(expected: &str, word: &str) -> clap::Error {
    Args::command().error(ErrorKind::ValueValidation, format!("'{word}' is not a valid {expected}"))
}

/// Without `*`, the pattern must be part of the name. With `*`, it must match the whole name. Both forms ignore case.
fn matches(pattern: &str, name: &str) -> bool {
    let pattern = pattern.to_lowercase();
    let name = name.to_lowercase();
    let Some((head, rest)) = pattern.split_once('*') else { return name.contains(&pattern) };
    let Some(mut unmatched) = name.strip_prefix(head) else { return false };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    for part in middle.split('*') {
        let Some(at) = unmatched.find(part) else { return false };
        unmatched = &unmatched[at + part.len()..];
    }
    unmatched.ends_with(tail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(words: &[&str], only: Option<&str>) -> Result<Args, clap::Error> {
        Args::parse(words.iter().map(ToString::to_string), only.map(String::from))
    }

    fn assert_refused(words: &[&str], kind: ErrorKind, named: &str) {
        let error = parse(words, None).expect_err("the options are wrong");
        assert_eq!(error.kind(), kind);
        let message = error.to_string();
        let first_line = message.lines().next();
        assert!(first_line.is_some_and(|line| line.contains(named)), "{error}");
    }

    #[test]
    fn child_processes_get_their_modes() {
        let mode = |words: &[&str]| parse(words, None).expect("the options are right").mode;
        assert_eq!(mode(&["--bench", "--test"]), Mode::Run);
        assert_eq!(mode(&["--alive"]), Mode::Alive);
        assert_eq!(mode(&["--one", "a, b", "--quick"]), Mode::One("a, b".into()));
        assert_eq!(mode(&["--failover-keeper"]), Mode::Keeper(None));
        assert_eq!(mode(&["--failover-keeper", "net"]), Mode::Keeper(Some("net".into())));
        assert_eq!(mode(&["--failover-cut", "net", "data", "--quick"]), Mode::Cut("net".into(), "data".into()));
        assert_eq!(mode(&["--profile", "row", "data"]), Mode::Profile("row".into(), "data".into()));
        assert_eq!(mode(&["--driver", "a:1", "7"]), Mode::Driver("a:1".into(), 7));
        assert_eq!(mode(&["--gcs-replica", "2", "a,b", "data"]), Mode::Replica(2, "a,b".into(), "data".into()));
        let series = Series { kind: Kind::Kept, tasks: 1, replicas: 2, memory_bytes_max: 3, folder: "data".into() };
        assert_eq!(mode(&["--flushing-series", "kept", "1", "2", "3", "data"]), Mode::Series(series));
    }

    #[test]
    fn a_pattern_without_a_star_matches_a_part() {
        assert!(matches("spawn", "tokio::spawn + join"));
        assert!(matches("SPAWN", "tokio::spawn + join"));
        assert!(!matches("rayon", "tokio::spawn + join"));
    }

    #[test]
    fn a_pattern_with_stars_matches_the_whole() {
        assert!(matches("1:1*async", "1:1 actor calls async"));
        assert!(matches("*actor*async", "1:1 actor calls async"));
        assert!(!matches("actor*", "1:1 actor calls async"));
        assert!(!matches("1:1*sync*sync", "1:1 actor calls"));
    }

    #[test]
    fn the_option_overrides_the_environment() {
        let args = parse(&["--only", "put"], Some("get")).expect("the options are right");
        assert!(args.selects("put small") && !args.selects("get small"));
        assert!(parse(&[], Some("")).expect("no options").selects("anything"));
    }

    #[test]
    fn the_short_form_runs_once_by_default() {
        assert_eq!(parse(&["--quick"], None).expect("right").runs, 1);
        assert_eq!(parse(&["--runs", "3", "--quick"], None).expect("right").runs, 3);
        assert_eq!(parse(&[], None).expect("right").runs, RUNS);
    }

    #[test]
    fn the_endless_load_takes_its_numbers_in_any_position() {
        let mode = |words: &[&str]| parse(words, None).expect("the options are right").mode;
        assert_eq!(mode(&["--flushing"]), Mode::Flushing { tasks: TASKS, replicas: 1 });
        assert_eq!(mode(&["--tasks", "7", "--flushing", "--replicas", "3"]), Mode::Flushing { tasks: 7, replicas: 3 });
        assert_refused(&["--tasks", "-1"], ErrorKind::ValueValidation, "--tasks");
        assert_refused(&["--flushing-series", "lost", "1", "1", "1", "data"], ErrorKind::ValueValidation, "lost");
    }

    #[test]
    fn the_error_names_a_wrong_option() {
        assert_refused(&["--fast"], ErrorKind::UnknownArgument, "--fast");
        assert_refused(&["--runs", "0"], ErrorKind::ValueValidation, "--runs");
        assert_refused(&["--only"], ErrorKind::InvalidValue, "--only");
    }
}
