//! Random calls, restarts and passivations of entities that send from their constructor, their hooks and their methods.
//!
//! The model: messages, publications and changes of reminders take effect in the order in which the entity has made them.

use std::path::{Path, PathBuf};

use actinic::{prelude::*, topic::DurableTopic};
use serde::{Deserialize, Serialize};

use crate::{append, both, lines, model::seeds, processes::PATIENCE, wait_until};

const ENTITIES: usize = 8;

/// Its key is a file with a line for each of its steps.
#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Narrator(PathBuf);

fn topic_of(file: &Path) -> DurableTopic<usize> {
    DurableTopic::new(file.to_str().unwrap())
}

fn narrate(file: &Path) {
    let step = lines(file).len();
    append(file, "step");
    Transcript::of(file.to_owned()).tell().add(step);
    topic_of(file).publish(step);
}

#[remote]
impl Narrator {
    fn new(file: PathBuf) -> Self {
        narrate(&file);
        Self(file)
    }

    #[hook]
    fn started(&mut self) {
        narrate(&self.0);
    }

    fn step(&mut self) {
        narrate(&self.0);
    }

    /// Restarts the actor.
    fn forget(&mut self) {
        narrate(&self.0);
        actinic::entity::delete_state();
    }

    #[hook]
    fn stopping(&mut self) {
        narrate(&self.0);
    }
}

#[remote(durable)]
#[derive(Serialize, Deserialize)]
struct Transcript(Vec<usize>);

#[remote]
impl Transcript {
    fn new(_file: PathBuf) -> Self {
        Self(Vec::new())
    }

    fn add(&mut self, step: usize) {
        self.0.push(step);
    }

    fn steps(&self) -> Vec<usize> {
        self.0.clone()
    }
}

type Process = u32;

/// A class with a reminder that only `arm` lets fire.
macro_rules! kettle {
    ($class:ident, $kind:ident) => {
        #[remote($kind)]
        #[derive(Serialize, Deserialize)]
        struct $class {
            key: (u64, usize),
            has_fired: bool,
        }

        #[remote]
        impl $class {
            fn new(key: (u64, usize)) -> Self {
                $class::of(key).cancel_reminder("boil");
                Self { key, has_fired: false }
            }

            #[hook]
            fn started(&mut self) {
                self.postpone();
            }

            #[hook]
            fn stopping(&mut self) {
                self.postpone();
            }

            fn postpone(&self) -> Process {
                $class::of(self.key).remind("boil", Duration::MAX).fire();
                std::process::id()
            }

            fn arm(&self) -> Process {
                $class::of(self.key).remind("boil", BOIL).fire();
                std::process::id()
            }

            fn fire(&mut self) {
                self.has_fired = true;
            }

            fn take(&mut self) -> (bool, Process) {
                (std::mem::take(&mut self.has_fired), std::process::id())
            }
        }

        impl $class {
            fn check(seed: u64) {
                let mut random = fastrand::Rng::with_seed(seed);
                let kettles: Vec<_> = (0..ENTITIES).map(|number| Self::of((seed, number))).collect();
                for _ in 0..3 {
                    let mut armed = Vec::new();
                    for kettle in &kettles {
                        kettle.stop().get().unwrap();
                        let is_from_outside = random.bool();
                        let process = if is_from_outside { kettle.postpone() } else { kettle.arm() };
                        armed.push((kettle, process.get().unwrap()));
                        if is_from_outside {
                            kettle.remind("boil", BOIL).fire();
                        }
                    }
                    for (kettle, armed_in) in armed {
                        // A move to a host that joins late runs the hooks, which postpone the reminder.
                        wait_until("it fires or moves", || {
                            let (has_fired, process) = kettle.take();
                            let (has_fired, process) = (has_fired.get().unwrap(), process.get().unwrap());
                            if process != armed_in {
                                println!("{:?} has moved; fired: {has_fired}", kettle.key());
                            }
                            has_fired || process != armed_in
                        });
                    }
                }
            }
        }
    };
}

const BOIL: Duration = Duration::from_millis(100);

kettle!(Kettle, entity);
kettle!(DurableKettle, durable);

both! {
    // Guarantee: The messages and publications of a durable entity keep their order across its constructor, its hooks and its methods.
    // So do the changes that any entity makes to its own reminders.
    // Also tested by `the_latest_change_of_a_reminder_takes_effect`.
    fn messages_of_hooks_and_methods_keep_their_order(rt: Runtime) {
        for seed in seeds(2) {
            let (folder, mut random) = (tempfile::tempdir().unwrap(), fastrand::Rng::with_seed(seed));
            let files: Vec<_> = (0..ENTITIES).map(|number| folder.path().join(number.to_string())).collect();
            for _ in 0..100 {
                let narrator = Narrator::of(files[random.usize(..ENTITIES)].clone());
                match random.u8(..5) {
                    0 => drop(narrator.stop()),
                    1 => rt.get(narrator.step()).unwrap(),
                    2 => drop((narrator.forget(), narrator.stop())),
                    _ => drop(narrator.step()),
                }
            }
            for file in files {
                rt.get(Narrator::of(file.clone()).step()).unwrap();
                rt.get(Narrator::of(file.clone()).stop()).unwrap();
                let steps: Vec<_> = (0..lines(&file).len()).collect();
                let told = || Transcript::of(file.clone()).steps().get().unwrap();
                wait_until("all messages arrive", || told().len() >= steps.len());
                let mut reader = topic_of(&file).replay(0).unwrap();
                let published: Vec<_> = steps.iter().map(|_| reader.recv_timeout(PATIENCE).unwrap()).collect();
                assert_eq!((&told(), &published), (&steps, &steps), "seed {seed}");
            }
        }
    }

    fn the_latest_change_of_a_reminder_takes_effect(_rt: Runtime) {
        seeds(2).for_each(Kettle::check);
        seeds(2).for_each(DurableKettle::check);
    }
}
