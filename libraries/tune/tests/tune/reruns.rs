//! Searches that run again with their folder, or on a cluster that grows.

use actinic_tune::{reporting, Reporter};

use super::*;

#[remote]
fn score_if(config: Config, works_below: f64) -> Result<f64, String> {
    Some(config.float("x")).filter(|x| *x < works_below).ok_or_else(|| "the model cannot be created".to_owned())
}

#[test]
fn failed_trials_run_again_if_all_have_failed_or_on_request() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let tuner = Tuner::minimize(Space::new().choice("x", [1.0, 2.0, 3.0])).search(Search::Grid).folder(folder.path());
    let run = |tuner: &Tuner, works_below: f64| {
        let mut starts = 0;
        let submit = |config| {
            starts += 1;
            score_if.remote(config, works_below)
        };
        let scores: Vec<f64> = tuner.run(function(submit)).unwrap().trials.iter().filter_map(Trial::score).collect();
        // One call only shows the arguments.
        (starts - 1, scores)
    };
    assert_eq!(run(&tuner, 0.0), (3, vec![]));
    assert_eq!(run(&tuner, 1.5), (3, vec![1.0]));
    assert_eq!(run(&tuner, 1.5), (0, vec![1.0]));
    let error = tuner.run(function(|config| score_if.remote(config, 9.0))).unwrap_err().to_string();
    assert!(
        error.contains("differs in the arguments of `tune::reruns::score_if`") && error.contains("resume_unchecked"),
        "{error}"
    );
    assert_eq!(run(&tuner.clone().retry_failed(true).resume_unchecked(), 9.0), (2, vec![1.0, 2.0, 3.0]));
    assert_eq!(run(&tuner, 9.0), (0, vec![1.0, 2.0, 3.0]));

    let wider =
        Tuner::minimize(Space::new().choice("x", [1.0, 4.0])).search(Search::Grid).seed(5).folder(folder.path());
    let error = wider.run(function(|config| score_if.remote(config, 9.0))).unwrap_err().to_string();
    assert!(error.contains("(the space, at `x`; the seed was 0)"), "{error}");
}

#[remote]
fn diverge(mut reporter: Reporter) -> Result<(), TaskError> {
    reporter.report([("loss", 2.0), ("norm", 7.0), ("rare", 8.0)], Bytes::new())?;
    reporter.report([("loss", 1.0), ("norm", f64::NAN)], Bytes::new())
}

#[test]
fn the_sheet_shows_a_metric_that_has_become_nan() {
    let _rt = Runtime::init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let tuner = Tuner::minimize(Space::new().choice("x", [0])).trials(1).folder(folder.path());
    for _ in 0..2 {
        let results = tuner.run(reporting("loss", |_, reporter| diverge.remote(reporter))).unwrap();
        assert_eq!(results.csv(), "trial,status,steps,score,x,loss,norm,rare,error\n0,finished,2,1,0,1,NaN,8,\n");
        assert!(results.metric(&results.trials[0], "norm").unwrap().is_nan());
    }
}

/// Returns when so many trials have begun.
#[remote]
fn meet(folder: std::path::PathBuf, trials: usize) -> f64 {
    tempfile::NamedTempFile::new_in(&folder).unwrap().keep().unwrap();
    let began = Instant::now();
    while std::fs::read_dir(&folder).unwrap().count() < trials {
        assert!(began.elapsed() < Duration::from_secs(60), "the other trials do not start");
        std::thread::sleep(Duration::from_millis(10));
    }
    1.0
}

#[test]
fn a_search_uses_a_node_that_joins() {
    let mut cluster = Cluster::with_resources(&[&[("CPU", 1.0)]]).unwrap();
    let _rt = Runtime::builder().address(cluster.address()).init().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut has_joined = false;
    let submit = |_| {
        if !std::mem::replace(&mut has_joined, true) {
            cluster.add_node(&[("CPU", 2.0)]).unwrap();
        }
        meet.remote(folder.path().to_owned(), 3_usize)
    };
    let results = Tuner::minimize(bowl_space()).trials(3).run(function(submit)).unwrap();
    assert!(results.trials.iter().all(|trial| trial.status == Status::Finished), "{results}");
}
