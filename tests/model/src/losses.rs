//! Runs random programs that crash workers, end stuck code by force, and kill nodes.
//!
//! The model ignores all of that: each value is that of a sequential run. Stuck code ends with its process, and no resource stays taken.

mod library;
mod program;

use std::{error::Error, path::Path, time::Instant};

use actinic::{cluster::Cluster, prelude::*};

use self::{
    library::*,
    program::{generate, Force, Step, Way},
};
use crate::leaks;

type Checked<T = ()> = Result<T, Box<dyn Error>>;

const NODE: &[(&str, f64)] = &[("CPU", 2.0), ("seat", 4.0)];
const PATIENCE: Duration = Duration::from_secs(60);

/// A running program. Each object and ledger has the value that the model expects.
struct Run {
    objects: Vec<(ObjectRef<Block>, u64)>,
    ledgers: Vec<(LedgerHandle, u64)>,
    /// The positions of the living nodes with CPUs.
    nodes: [usize; 2],
    rt: Runtime,
    cluster: Cluster,
}

impl Run {
    fn start() -> Checked<Self> {
        let mut cluster = Cluster::with_resources(&[&[("CPU", 0.0)]])?;
        cluster.add_node_apart(NODE)?;
        cluster.add_node_apart(NODE)?;
        let rt = Runtime::builder().address(cluster.address()).init()?;
        let replaying = Ledger::options().checkpoint_every(5).replay_calls(true).remote();
        let ledgers = vec![(Ledger::remote(), 0), (replaying, 0)];
        Ok(Self { objects: vec![(rt.put(vec![7])?, 7)], ledgers, nodes: [1, 2], rt, cluster })
    }

    fn get<T: actinic::Data>(&self, object: &ObjectRef<T>) -> Checked<T> {
        object.get_timeout(PATIENCE).map_err(|error| format!("{error} ({})", self.rt.explain(object)).into())
    }

    fn check(&self, (object, expected): &(ObjectRef<Block>, u64)) -> Checked {
        match self.get(object)? {
            block if !block.is_empty() && block.iter().all(|number| number == expected) => Ok(()),
            block => Err(format!("an object has {:?}, and the model {expected}", block.first()).into()),
        }
    }

    fn object(&self, index: usize) -> (ObjectRef<Block>, u64) {
        self.objects[index % self.objects.len()].clone()
    }

    fn submit(&self, way: Way, work: Work, inputs: Vec<ObjectRef<Block>>) -> Checked<Vec<ObjectRef<Block>>> {
        match way {
            Way::Plain => Ok(vec![plain.remote(work, inputs)]),
            Way::Nested => Ok(vec![nested.remote(work, inputs)]),
            Way::Awaiting => Ok(vec![awaiting.remote(work, inputs)]),
            Way::Delegating => self.get(&delegating.remote(work, inputs)),
            Way::Storing => self.get(&storing.remote(work, inputs)),
            Way::Streaming => {
                let mut items = streaming.remote(work, inputs);
                let mut all = Vec::new();
                while let Some(item) = self.get(&items.ready()).map(|()| items.next())? {
                    all.push(item);
                }
                if all.len() as u64 != ITEMS {
                    all.last().map(|last| self.get(last)).transpose()?;
                    return Err(format!("a stream has {} items", all.len()).into());
                }
                Ok(all)
            }
        }
    }

    fn end_stuck_code(&self, force: Force, key: &str) -> Checked {
        let ledger = match force {
            Force::Kill => Ledger::remote(),
            _ => self.ledgers[0].0.clone(),
        };
        let task = match force {
            Force::Cancel => stuck.remote(key),
            Force::CancelOfParent => parent_of_stuck.remote(key),
            Force::TimeLimit => stuck.options().time_limit(Duration::from_millis(200)).remote(key),
            Force::Kill | Force::Restart => ledger.stick(key),
        };
        let process = || Some(format!("/proc/{}", String::from_utf8_lossy(&self.rt.kv_get(key).ok()??)));
        // A call without retries fails if an earlier one crashes its actor.
        leaks::nothing(|| (process().is_none() && !task.is_ready()).then(|| self.rt.explain(&task)))?;
        match force {
            Force::Cancel | Force::CancelOfParent => _ = self.rt.force_cancel(&task),
            Force::TimeLimit => {}
            Force::Kill => ledger.kill(),
            Force::Restart => ledger.restart(),
        }
        leaks::nothing(|| (!matches!(task.try_get(), Some(Err(_)))).then(|| "stuck code gives no error".to_owned()))?;
        Ok(leaks::nothing(|| process().filter(|path| Path::new(path).exists()).map(|path| format!("{path} runs on")))?)
    }

    fn take(&mut self, number: u64, step: &Step) -> Checked {
        match *step {
            Step::Task { way, ref inputs, is_large, lasts_ms, crashes } => {
                let (inputs, values): (_, Vec<_>) = inputs.iter().map(|input| self.object(*input)).unzip();
                let start = number * ITEMS;
                let results = self.submit(way, Work { start, is_large, lasts_ms, crashes }, inputs)?;
                self.objects.extend(results.into_iter().zip((start..).map(|start| mix(start, values.clone()))));
            }
            Step::Book { ledger, input, crashes } => {
                let (input, value) = self.object(input);
                let (ledger, sum) = &mut self.ledgers[ledger % 2];
                *sum = mix(*sum, [value]);
                self.objects.push((ledger.book(input, crashes), *sum));
            }
            Step::Read(index) => self.check(&self.object(index))?,
            Step::Forget(_) if self.objects.len() == 1 => {}
            Step::Forget(index) => drop(self.objects.remove(index % self.objects.len())),
            Step::Stuck(force) => self.end_stuck_code(force, &number.to_string())?,
            Step::LoseNode(index) => {
                let lost = std::mem::replace(&mut self.nodes[index % 2], self.cluster.nodes().len());
                self.cluster.nodes()[lost].kill()?;
                self.cluster.add_node_apart(NODE)?;
            }
        }
        Ok(())
    }

    fn finish(mut self) -> Checked {
        for (ledger, sum) in std::mem::take(&mut self.ledgers) {
            self.objects.push((ledger.book(vec![0_u64], false), mix(sum, [0])));
        }
        std::mem::take(&mut self.objects).iter().try_for_each(|object| self.check(object))?;
        Ok(leaks::nothing(|| {
            let free = self.rt.available_resources();
            NODE.iter()
                .any(|(name, units)| free.of(name).units() < 2.0 * units)
                .then(|| format!("only {free:?} is free"))
        })?)
    }
}

/// Returns the steps up to the first fault, and that fault.
fn run_program(program: &[Step]) -> Checked {
    let mut run = Run::start()?;
    let mut taken = String::new();
    for (number, step) in (0..).zip(program) {
        taken += &format!("{number}: {step:?}\n");
        run.take(number, step).map_err(|fault| format!("{taken}{fault}"))?;
    }
    run.finish().map_err(|fault| format!("{taken}at the end: {fault}").into())
}

/// Runs the programs of these seeds until the time is over. Prints each fault, and returns whether there was none.
pub(crate) fn hunt(seeds: impl Iterator<Item = u64>, time: Duration) -> bool {
    leaks::set_patience(PATIENCE.as_millis() as u64);
    let until = Instant::now() + time;
    let run = |seed| run_program(&generate(seed)).inspect_err(|fault| println!("==== seed {seed}\n{fault}")).is_err();
    let failed: Vec<bool> = seeds.take_while(|_| Instant::now() < until).map(run).collect();
    let faults = failed.iter().filter(|has_failed| **has_failed).count();
    println!("{} programs with losses, {faults} faults", failed.len());
    faults == 0
}
