//! The folders of tune, RL, train and data.

use std::{fs, path::Path};

use actinic::{library::FormatVersion, Bytes};
use actinic_data::{col, lit, Dataset, Output};
use actinic_rl::{Algorithm, Curve, Policy, Training};
use tempfile::TempDir;

use crate::{
    assert_refused_untouched, data_of, embedded, files, unchanged,
    writers::learning,
    writers::libraries::{self, dqn, es, pipeline, ppo, search, training},
    AFTER_SECOND, CHANGED, FOURTH, SECOND, THIRD,
};

const CHECKPOINT: &str = "checkpoint.msgpack";
const REHEARSED_STEPS: u32 = 1;

#[test]
fn a_search_resumes_within_its_running_trial() {
    let _rt = embedded().init().unwrap();
    let data = data_of(SECOND);
    let resumed = search(&data.path().join("tune"), 2 + REHEARSED_STEPS).unwrap();
    assert_eq!(resumed.trials, search(&data.path().join("unbroken"), 8 + REHEARSED_STEPS).unwrap().trials);
}

#[test]
fn a_pipeline_resumes_with_its_missing_file() {
    let _rt = embedded().init().unwrap();
    let data = data_of(SECOND);
    let written = pipeline().write_csv(data.path().join("data")).unwrap();
    assert_eq!((written.resumed_files, written.files), (2, 1));
    assert_eq!(Dataset::read_csv(data.path().join("data")).count().unwrap(), 6);
}

/// The name of the algorithm, its policy, its curve and its state.
fn checkpoint(folder: &Path) -> (String, Policy, Curve, Bytes) {
    let file = fs::read(folder.join(CHECKPOINT)).unwrap();
    unchanged(FormatVersion(2).split(&file[..file.len() - 8]).unwrap().1)
}

#[test]
fn each_algorithm_resumes_with_its_whole_state() {
    fn resume(folder: &Path, mut algorithm: impl Algorithm) {
        let (_, policy, curve, state) = checkpoint(folder);
        let outcome = training(folder).run(&mut algorithm, |_| panic!("it has trained again")).unwrap();
        assert_eq!((outcome.policy, outcome.curve.points), (policy, curve.points));
        assert_eq!(rmp_serde::to_vec(&algorithm.save()).unwrap(), &state[..], "{CHANGED}");
    }
    let _rt = embedded().init().unwrap();
    let data = data_of(SECOND);
    resume(&data.path().join("ppo"), ppo());
    resume(&data.path().join("dqn"), dqn());
    resume(&data.path().join("es"), es());
}

#[test]
fn each_algorithm_resumes_from_a_checkpoint_of_version_2() {
    fn resume(folder: &Path, mut algorithm: impl Algorithm) {
        assert_eq!(fs::read(folder.join(CHECKPOINT)).unwrap()[0], 2);
        let (_, policy, curve, state) = checkpoint(folder);
        let outcome = training(folder).run(&mut algorithm, |_| panic!("it has trained again")).unwrap();
        assert_eq!((outcome.policy, &outcome.curve.points), (policy, &curve.points));
        assert_eq!(rmp_serde::to_vec_named(&algorithm.save()).unwrap(), &state[..], "{CHANGED}");

        let longer = Training { steps_max: curve.points[0].steps + 1, ..training(folder) };
        let points = longer.run(&mut algorithm, |_| ()).unwrap().curve.points;
        assert_eq!((points.len(), points[0]), (2, curve.points[0]));
    }
    let _rt = embedded().init().unwrap();
    let data = data_of(AFTER_SECOND);
    resume(&data.path().join("ppo"), ppo());
    resume(&data.path().join("dqn"), dqn());
    resume(&data.path().join("es"), es());
}

#[test]
fn each_file_of_a_library_has_its_released_bytes() {
    let _rt = embedded().init().unwrap();
    let data = data_of(SECOND);
    let today = TempDir::new().unwrap();
    libraries::write(today.path(), REHEARSED_STEPS);
    // Version 2 of a search adds its mark and the winner's state.
    for (name, content) in [("_format", &b"2\n"[..]), ("winner-0.state", &[20])] {
        let file = today.path().join("tune").join(name);
        assert_eq!(fs::read(&file).unwrap(), content, "{CHANGED}");
        fs::remove_file(file).unwrap();
    }
    // A search can do without its `work.json`.
    fs::remove_file(today.path().join("tune/work.json")).unwrap();
    assert_eq!(files(&today.path().join("tune")), files(&data.path().join("tune")), "{CHANGED}");
    // Version 3 of an output has a manifest in place of its plan, and a random id in the names of its files.
    assert_eq!(fs::read(today.path().join("data/_format")).unwrap(), b"3\n", "{CHANGED}");
    let manifest: serde_json::Value =
        serde_json::from_slice(&fs::read(today.path().join("data/_manifest")).unwrap()).unwrap();
    assert_eq!(
        [&manifest, &manifest["commits"][0]].map(field_names),
        [
            "(columns(partitions stored) commits discarded dropped next_write open replaced)",
            "(files is_empty is_exact token)"
        ],
        "{CHANGED}"
    );
    let parts = |folder: &TempDir| {
        let mut files = files(&folder.path().join("data"));
        files.retain(|name, _| name.extension().is_some_and(|ending| ending == "csv"));
        files.into_values().collect::<Vec<_>>()
    };
    assert_eq!((parts(&today).len(), parts(&today)), (2, parts(&data)), "{CHANGED}");
    // The numbers of a training depend on the machine. Version 4 has its mark, a fifth field and these names.
    let names = ["ppo", "dqn", "es"].map(|name| {
        let file = fs::read(today.path().join(name).join(CHECKPOINT)).unwrap();
        assert_eq!(file[0], 4);
        let (.., state, _): (String, Policy, Curve, Bytes, serde_json::Value) =
            rmp_serde::from_slice(&file[1..file.len() - 8]).unwrap();
        field_names(&rmp_serde::from_slice(&state).unwrap())
    });
    assert_eq!(names.join("\n") + "\n", include_str!("rl_fields.txt"), "{CHANGED}");
}

fn field_names(value: &serde_json::Value) -> String {
    let Some(fields) = value.as_object() else { return String::new() };
    let mut names: Vec<_> = fields.iter().map(|(name, inner)| name.clone() + &field_names(inner)).collect();
    names.sort();
    format!("({})", names.join(" "))
}

#[test]
fn newer_folders_of_the_libraries_are_refused_untouched() {
    let _rt = embedded().init().unwrap();
    let data = data_of(SECOND);
    let [tune, output, rl] = ["tune", "data", "es"].map(|name| data.path().join(name));
    for folder in [&tune, &output] {
        fs::write(folder.join("_format"), "9\n").unwrap();
    }
    fs::write(rl.join(CHECKPOINT), [9, 0xc1]).unwrap();
    assert_refused_untouched(&tune, || search(&tune, 8));
    assert_refused_untouched(&output, || pipeline().write_csv(&output));
    assert_refused_untouched(&output, || Dataset::read_csv(&output).count());
    assert_refused_untouched(&rl, || training(&rl).run(&mut es(), |_| ()));
}

#[test]
fn a_search_keeps_its_winner_and_its_metrics() {
    let _rt = embedded().init().unwrap();
    let data = data_of(THIRD);
    let results = learning::search(&data.path().join("tune"), 3);
    let best = results.best().unwrap();
    assert_eq!((results.trials.len(), best.score(), results.metric(best, "cost")), (3, Some(99.0), Some(0.5)));
    assert!(best.config.flag("rope"));
    assert_eq!(results.best_state().unwrap().as_ref(), b"release");
}

#[test]
fn a_normalized_policy_resumes_and_acts_as_released() {
    let _rt = embedded().init().unwrap();
    let data = data_of(THIRD);
    let folder = data.path().join("ppo");
    let mut ppo = learning::normalized_ppo();
    let best = training(&folder).run(&mut ppo, |_| panic!("it has trained again")).unwrap().policy;
    let released: f32 = fs::read_to_string(data.path().join("action.txt")).unwrap().parse().unwrap();
    for policy in [&best, ppo.policy(), &Policy::load(folder.join("policy.safetensors")).unwrap()] {
        assert!((policy.act_once(&learning::OBSERVATION).unwrap()[0] - released).abs() < 1e-5);
    }
    let state = rmp_serde::to_vec_named(&ppo.save()).unwrap();
    assert!(fs::read(folder.join(CHECKPOINT)).unwrap().windows(state.len()).any(|part| part == state), "{CHANGED}");
}

#[test]
fn a_trainer_resumes_from_its_checkpoint() {
    let _rt = embedded().init().unwrap();
    let data = data_of(THIRD);
    let trainer = actinic_train::Trainer::new(1).folder(data.path().join("trainer"));
    let (builds, weights) = trainer.run(&learning::OneStep).unwrap().output.unwrap();
    assert_eq!(builds, ["release", "today"]);
    assert_eq!(weights.as_slice(), [0.5, -2.0]);
}

#[test]
fn appended_and_partitioned_outputs_resume() {
    let _rt = embedded().init().unwrap();
    let data = data_of(THIRD);
    let [appended, parts] = ["appended", "parts"].map(|name| data.path().join(name));
    assert_eq!(pipeline().write(Output::csv(&appended).append()).unwrap().resumed_files, 3);
    assert_eq!(pipeline().write(Output::csv(&parts).partition_by(["n"])).unwrap().resumed_files, 6);
    let right_rows = |folder| Dataset::read_csv(folder).filter(col("twice").eq(col("n") * lit(2))).count().unwrap();
    assert_eq!([&appended, &parts].map(right_rows), [12, 6]);
}

#[test]
fn a_complete_output_takes_an_append() {
    let _rt = embedded().init().unwrap();
    let data = data_of(THIRD);
    for (name, partitions, rows) in [("appended", &[][..], 18), ("parts", &["n"], 12)] {
        let folder = data.path().join(name);
        fs::write(folder.join("_SUCCESS"), "").unwrap();
        assert_eq!(pipeline().write(Output::csv(&folder).partition_by(partitions).append()).unwrap().resumed_files, 0);
        assert_eq!(Dataset::read_csv(&folder).filter(col("twice").eq(col("n") * lit(2))).count().unwrap(), rows);
    }
}

#[test]
fn an_open_write_in_a_manifest_is_hidden_and_resumes() {
    let _rt = embedded().init().unwrap();
    let data = data_of(FOURTH);
    let folder = data.path().join("appended");
    let right_rows = || Dataset::read_csv(&folder).filter(col("twice").eq(col("n") * lit(2))).count().unwrap();
    assert_eq!(right_rows(), 12);
    let written = pipeline().write(Output::csv(&folder).append()).unwrap();
    assert_eq!((written.resumed_files, written.files), (2, 1));
    assert_eq!(right_rows(), 18);
}

#[test]
fn a_partitioned_output_with_a_manifest_takes_new_writes() {
    let _rt = embedded().init().unwrap();
    let data = data_of(FOURTH);
    let folder = data.path().join("parts");
    let right_rows = || Dataset::read_parquet(&folder).filter(col("twice").eq(col("n") * lit(2))).count().unwrap();
    let output = || Output::parquet(&folder).partition_by(["n"]);
    assert_eq!(right_rows(), 6);
    assert!(matches!(pipeline().write(output()), Err(actinic_data::Error::Complete(_))));
    pipeline().write(output().append()).unwrap();
    assert_eq!(right_rows(), 12);
    pipeline().write(output().overwrite()).unwrap();
    assert_eq!(right_rows(), 6);
}
