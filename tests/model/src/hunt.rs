//! Runs random programs in child processes, and shrinks those with a fault.

use std::{
    collections::BTreeSet,
    io::{BufRead, BufReader, Read, Write},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use crate::{
    child::{Fault, Job, Report, LATE_WATCH_MS},
    generate::generate,
    interpret::WRONG,
    model::{foresee, visit, Machine},
    print::print,
    program::Step,
    rng::Rng,
    shrink::shrink,
};

/// The number of programs for one process.
const BATCH: usize = 40;

/// The maximum number of attempts to reproduce a fault.
const ATTEMPTS_MAX: usize = 40;

/// The variable that shrinks the bounds of the runtime in a process and its children.
const SMALL_BOUNDS: &str = "ACTINIC_SMALL_BOUNDS";

/// Where a child runs its programs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    machine: Machine,
    has_small_bounds: bool,
}

/// The parameters of the search.
#[derive(Clone, Debug)]
pub(crate) struct Hunt {
    pub(crate) seed: u64,
    pub(crate) time: Duration,
    pub(crate) machines: Vec<Machine>,
    /// The time limit of one program.
    pub(crate) limit: Duration,
    pub(crate) faults_max: usize,
    /// No batch starts after this number of programs.
    pub(crate) programs_max: usize,
}

/// A fault with its smallest program.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) source: String,
    pub(crate) seed: u64,
    pub(crate) after: usize,
    marks: BTreeSet<String>,
}

impl Found {
    /// Whether a program with these marks contains all marks of this fault. A fault without marks is in none.
    fn is_in(&self, marks: &BTreeSet<String>) -> bool {
        !self.marks.is_empty() && self.marks.is_subset(marks)
    }
}

impl Hunt {
    /// Each machine with small bounds, and then each with the full ones.
    pub(crate) fn setups(&self) -> Vec<Setup> {
        let with = |has_small_bounds| self.machines.iter().map(move |&machine| Setup { machine, has_small_bounds });
        with(true).chain(with(false)).collect()
    }

    /// Runs programs until the time is over or enough faults are found. Returns the faults and the number of programs.
    pub(crate) fn run(&self) -> (Vec<Found>, usize) {
        let until = Instant::now() + self.time;
        let mut found = Vec::<Found>::new();
        let mut count = 0;
        let mut seeds = Rng::new(self.seed);
        for setup in self.setups().into_iter().cycle() {
            if Instant::now() > until || found.len() >= self.faults_max || count >= self.programs_max {
                break;
            }
            let mut batch: Vec<(u64, Vec<Step>)> = Vec::new();
            while batch.len() < BATCH {
                let seed = seeds.next() >> 32;
                let program = generate(seed);
                // A program with all marks of a known fault would only find it again.
                let marks = marks(&program);
                if !found.iter().any(|found| found.is_in(&marks)) {
                    batch.push((seed, program));
                }
            }
            while !batch.is_empty() && Instant::now() < until {
                let programs = batch.iter().map(|(_, program)| program.clone()).collect();
                let Some((at, fault)) = self.job(setup, programs) else {
                    count += batch.len();
                    break;
                };
                count += at + 1;
                let (seed, program) = batch.drain(..=at).next_back().expect("the child was given that program");
                eprintln!("seed {seed} on {setup:?}, program {count}: {fault:?}");
                let examined = self.examine(setup, seed, count, program, fault);
                println!("\n==== fault {}, after {count} programs (seed {seed})\n{}", found.len() + 1, examined.source);
                found.push(examined);
                if found.len() >= self.faults_max {
                    break;
                }
                batch.retain(|(_, program)| {
                    let marks = marks(program);
                    !found.iter().any(|found| found.is_in(&marks))
                });
            }
        }
        (found, count)
    }

    /// Reproduces the fault, and shrinks its program.
    pub(crate) fn examine(&self, setup: Setup, seed: u64, after: usize, program: Vec<Step>, fault: Fault) -> Found {
        // A program may have several faults.
        let runs = || self.job(setup, vec![program.clone(); ATTEMPTS_MAX]);
        let again = (0..3).filter_map(|_| runs()).find(|(_, again)| again.same_kind(&fault)).or_else(runs);
        let Some((attempts, fault)) = again else {
            eprintln!("not seen again in {ATTEMPTS_MAX} runs; the program of seed {seed}:\n{program:?}");
            let marks = marks(&program);
            return Found { source: self.source(setup, program, &fault, seed), seed, after, marks };
        };
        let attempts = if attempts == 0 { 2 } else { (attempts * 3).clamp(6, ATTEMPTS_MAX) };
        let mut last = fault;
        // Runs that hang take most of the time.
        let quick = Self { limit: self.limit / 3, ..self.clone() };
        let smallest = shrink(program, |candidate| match quick.job(setup, vec![candidate.to_vec(); attempts]) {
            Some((_, fault)) if fault.same_kind(&last) => {
                last = fault;
                true
            }
            _ => false,
        });
        let marks = marks(&smallest);
        Found { source: self.source(setup, smallest, &last, seed), seed, after, marks }
    }

    fn source(&self, setup: Setup, mut program: Vec<Step>, fault: &Fault, seed: u64) -> String {
        foresee(&mut program, setup.machine);
        let variables = if setup.has_small_bounds { format!("; run it with {SMALL_BOUNDS}=1") } else { String::new() };
        print(&program, setup.machine, &format!("{fault:?}\nseed {seed}{variables}"))
    }

    /// Runs programs in a separate process, up to the first fault.
    pub(crate) fn job(&self, setup: Setup, programs: Vec<Vec<Step>>) -> Option<(usize, Fault)> {
        let count = programs.len();
        let job = Job { machine: setup.machine, programs, limit_ms: self.limit.as_millis() as u64 };
        let mut child = Command::new(std::env::current_exe().expect("this program has a path"))
            .arg("child")
            .envs(setup.has_small_bounds.then_some((SMALL_BOUNDS, "1")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("a process can be started");
        let mut input = child.stdin.take().expect("it is piped");
        let _ = writeln!(input, "{}", serde_json::to_string(&job).expect("a program is data"));
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut errors = child.stderr.take().expect("it is piped");
        let errors = thread::spawn(move || {
            let mut text = Vec::new();
            let _ = errors.read_to_end(&mut text);
            String::from_utf8_lossy(&text).into_owned()
        });
        let (reports, reported) = mpsc::channel();
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if let Ok(report) = serde_json::from_str::<Report>(&line) {
                    let _ = reports.send(report);
                }
            }
        });
        let mut at = 0;
        let mut fault = None;
        // The child has its own deadline, and can describe what hangs. This one is for a child that cannot.
        let timeout = self.limit * 2 + Duration::from_secs(20) + Duration::from_millis(LATE_WATCH_MS);
        while fault.is_none() {
            match reported.recv_timeout(timeout) {
                Ok(Report::Begun(program)) => at = program,
                Ok(Report::Right(program)) => at = program + 1,
                Ok(Report::Fault(_, found)) => fault = Some(found),
                Err(mpsc::RecvTimeoutError::Timeout) => fault = Some(Fault::Hangs("without a word".to_owned())),
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            }
        }
        if fault.is_some() {
            // The child has reported everything. The nodes of its cluster end with it.
            let _ = child.kill();
        }
        let ended = child.wait().expect("a child ends");
        drop(input);
        let errors = errors.join().unwrap_or_default();
        if let Some(wrong) = errors.lines().find_map(|line| line.split_once(WRONG)).map(|(_, wrong)| wrong.to_owned()) {
            fault = Some(match fault {
                Some(wrong @ Fault::Wrong(_)) => wrong,
                Some(other) => Fault::Wrong(format!("{wrong}; later: {other:?}")),
                None => Fault::Wrong(format!("{wrong}; in any program of this batch")),
            });
        }
        if fault.is_none() && at < count {
            let last: Vec<&str> = errors.lines().rev().take(4).collect();
            fault = Some(Fault::Aborts(format!("{ended}: {}", last.into_iter().rev().collect::<Vec<_>>().join(" / "))));
        }
        fault.map(|fault| (at.min(count - 1), fault))
    }
}

/// The marks of a program: its features, except for those that nearly all programs have.
fn marks(program: &[Step]) -> BTreeSet<String> {
    let mut marks = BTreeSet::new();
    visit(program, &mut |step| marks.extend(step.marks()));
    let common = ["Put", "Task", "Get"];
    if marks.iter().any(|mark| !common.contains(&mark.as_str())) {
        marks.retain(|mark| !common.contains(&mark.as_str()));
    }
    marks
}
