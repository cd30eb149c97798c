//! The final state of the best trial, and the files of a search.

use std::{cell::Cell, fs};

use super::*;

/// The checkpoints and the states in a folder.
fn large_files(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with("checkpoint-") || name.starts_with("winner-")).collect()
}

// Guarantee: A search keeps the state of its winner, and ends stuck trials.
// Also tested by `stuck_trials_end_at_their_limit_and_free_their_cpus`.
#[test]
fn the_winners_state_is_in_the_results_and_on_disk() {
    let _rt = Runtime::init().unwrap();
    let asha = Scheduler::Asha { grace: 1, reduction: 3 };
    for (scheduler, checkpoints_max) in [(Scheduler::Fifo, 2), (asha, 2), (Scheduler::Pbt { interval: 4 }, 12)] {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let tuner = climbing(scheduler, 12).concurrency(2).checkpoint_every(5);
        let step = |config, state| {
            assert!(large_files(folder).len() <= checkpoints_max + 1);
            climb_step.remote(config, state)
        };
        let results = tuner.clone().folder(folder).run(stepwise(step)).unwrap();
        assert_has_winners_state(&results);
        let name = format!("winner-{}.state", results.best().unwrap().id);
        assert_eq!(results.best_state_file(), Some(&*folder.join(&name)));
        assert_eq!(fs::read(folder.join(&name)).unwrap(), results.best_state().unwrap()[..]);
        assert_eq!(large_files(folder), [&*name]);

        // A kill can leave these.
        fs::write(folder.join("winner-99.state"), "former").unwrap();
        fs::write(folder.join("checkpoint-0.msgpack"), "ended").unwrap();
        assert_eq!(as_tasks(&tuner.clone().folder(folder)).best_state().unwrap(), results.best_state().unwrap());
        assert_eq!(large_files(folder), [name]);

        assert_has_winners_state(
            &tuner.run(actors(Climber::remote, ClimberHandle::step, ClimberHandle::save)).unwrap(),
        );
    }
}

#[test]
fn a_failed_final_save_keeps_the_scores() {
    let _rt = Runtime::init().unwrap();
    let tuner = climbing(Scheduler::Fifo, 2);
    let results = tuner.run(actors(Climber::remote, ClimberHandle::step, |_| unreachable!("on purpose"))).unwrap();
    assert_eq!(results.trials, as_tasks(&tuner).trials);
    assert!(results.best_state().unwrap_err().to_string().contains("cannot be saved"));
    let stateless = Tuner::minimize(bowl_space()).run(function(|config| bowl.remote(config))).unwrap();
    assert!(matches!(stateless.best_state(), Err(Error::NoState(_))));
}

#[test]
fn a_population_takes_turns_within_its_concurrency() {
    /// Counts the instances that exist.
    struct Counted<'a>(ClimberHandle, &'a Cell<usize>);

    impl Drop for Counted<'_> {
        fn drop(&mut self) {
            self.1.set(self.1.get() - 1);
        }
    }

    let _rt = Runtime::builder().num_cpus(16).init().unwrap();
    let living = Cell::new(0);
    let mut most = 0;
    let create = |config, state| {
        living.set(living.get() + 1);
        most = living.get().max(most);
        Counted(Climber::remote(config, state), &living)
    };
    let tuner = climbing(Scheduler::Pbt { interval: 9 }, 12);
    let trainable = actors(create, |counted| counted.0.step(), |counted| counted.0.save());
    assert_eq!(tuner.clone().concurrency(2).run(trainable).unwrap().trials, as_tasks(&tuner).trials);
    assert_eq!(most, 2);
}
