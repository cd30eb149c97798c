//! Runs one batch of random programs for at most a minute, or for `ACTINIC_MODEL_SECONDS`. The programs are the same in
//! each run, so that a new failure comes from the current change. `ACTINIC_MODEL_SEED` and `make model` run others.

use std::process::Command;

#[test]
fn random_programs_give_the_results_of_the_model() {
    let from_environment = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seconds = from_environment("ACTINIC_MODEL_SECONDS").unwrap_or(60);
    let seed = from_environment("ACTINIC_MODEL_SEED").unwrap_or(1);
    let output = Command::new(env!("CARGO_BIN_EXE_actinic-model"))
        .args(["--seconds", &seconds.to_string(), "--seed", &seed.to_string(), "--faults", "1", "--programs", "24"])
        .output()
        .expect("the program can be started");
    println!("{}", String::from_utf8_lossy(&output.stdout));
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "a program shows a fault; seed {seed}");
}

#[test]
fn random_programs_survive_crashes_and_lost_nodes() {
    let mut model = Command::new(env!("CARGO_BIN_EXE_actinic-model"));
    assert!(model
        .args(["--machine", "losses", "--seed", "401", "--programs", "3"])
        .status()
        .expect("it starts")
        .success());
}
