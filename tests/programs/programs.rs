//! Runs each example, demo and checking script. They check their own results.
//!
//! `scripts/test.sh` builds these programs, and names their folder in `ACTINIC_PROGRAMS`.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeSet,
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

#[path = "../support/skips.rs"]
mod skips;

/// The status of a script that needs a server which it cannot reach.
const UNREACHABLE: i32 = 77;

fn root() -> PathBuf {
    Path::new(&env::var("CARGO_MANIFEST_DIR").unwrap()).join("../..")
}

fn built(name: &str) -> PathBuf {
    Path::new(&env::var("ACTINIC_PROGRAMS").expect("run this test with scripts/test.sh")).join(name)
}

/// The Python with the packages of the tests. Without one, the test counts as skipped.
fn python() -> Option<String> {
    let python = env::var("ACTINIC_PYTHON").ok().filter(|python| !python.is_empty());
    if python.is_none() {
        skips::skip("its Python packages are not installed");
    }
    python
}

/// A command that runs at the top of the checkout.
fn command(program: impl AsRef<OsStr>, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(root());
    command
}

#[track_caller]
fn succeeds(command: &mut Command) {
    let status = command.status().unwrap();
    assert!(status.success(), "{command:?}: {status}");
}

/// Runs a built program in an empty folder.
#[track_caller]
fn runs(name: &str, arguments: &[&str]) {
    succeeds(command(built(name), arguments).current_dir(TempDir::new().unwrap().path()));
}

#[track_caller]
fn succeeds_if_it_reaches(server: &str, command: &mut Command) {
    let status = command.status().unwrap();
    if status.code() == Some(UNREACHABLE) {
        return skips::skip(&format!("{server} cannot be reached"));
    }
    assert!(status.success(), "{command:?}: {status}");
}

/// A cluster of one node, with a run directory of its own.
struct Node(TempDir);

impl Node {
    fn start() -> Self {
        let node = Self(TempDir::new().unwrap());
        succeeds(&mut node.command("actinic", &["start", "--head", "--num-cpus", "4", "--num-gpus", "4"]));
        node
    }

    fn command(&self, name: &str, arguments: &[&str]) -> Command {
        let mut command = command(built(name), arguments);
        command
            .current_dir(self.0.path())
            .env("ACTINIC_RUN_DIR", self.0.path().join("run"))
            .env("ACTINIC_ADDRESS", "auto");
        command
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let stopped = self.command("actinic", &["stop"]).status();
        assert!(std::thread::panicking() || stopped.unwrap().success());
    }
}

/// Makes two tests of each example, one for each mode.
macro_rules! examples {
    ($($name:ident $(if $condition:expr)?),+ $(,)?) => {
        const EXAMPLES: &[&str] = &[$(stringify!($name)),+];

        $(mod $name {
            use super::*;

            const PROGRAM: &str = concat!("examples/", stringify!($name));

            #[test]
            fn embedded() {
                $(if !$condition { return; })?
                runs(PROGRAM, &[]);
            }

            #[test]
            fn on_a_cluster() {
                $(if !$condition { return; })?
                succeeds(&mut Node::start().command(PROGRAM, &[]));
            }
        })+
    };
}

examples! {
    actix_web_service, allreduce_sgd, chaos, dashboard, dqn, es, message_driven, nested_search, object_store, parameter_server,
    pong if python().is_some(), ppo, quickstart, same_data_different_models, serve_digits, shop, stream_to_trainer, train_policy,
    tree_of_actors, tune_ppo,
}

#[test]
fn each_example_is_listed() {
    let paths_in = |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    let folders = paths_in(root().join("libraries")).chain([root()]).map(|package| package.join("examples"));
    let files = folders.flat_map(paths_in).filter(|file| file.extension().is_some_and(|extension| extension == "rs"));
    let found: BTreeSet<_> = files.map(|file| file.file_stem().unwrap().to_str().unwrap().to_owned()).collect();
    assert_eq!(Vec::from_iter(&found), EXAMPLES);
}

/// As on macOS, where nodes and workers take their roles within `main`.
#[test]
fn the_example_chaos_runs_with_roles_in_main() {
    succeeds(command(built("examples/chaos"), &[]).env("ACTINIC_ROLE_IN_MAIN", "1"));
}

#[test]
fn the_example_tcp_chat_runs() {
    runs("examples/tcp_chat", &[]);
}

#[test]
fn the_demo_runs() {
    runs("cartpole", &[]);
}

#[test]
fn the_digits_are_learned() {
    runs("digits", &[]);
}

#[test]
fn the_hopper_trains_briefly() {
    if python().is_some() {
        runs("hopper", &["--quick", "--out", "hopper"]);
    }
}

#[test]
fn the_convolutional_network_trains_briefly() {
    runs("actinic-models", &["convnet", "--epochs", "2", "--folder", "convnet"]);
}

#[test]
fn embeddings_are_right_through_the_client_of_openai() {
    let Some(python) = python() else { return };
    let mut script = command(python, &["examples/models/tests/test_client.py"]);
    succeeds_if_it_reaches("the Hugging Face hub", script.arg(built("actinic-models")));
}

#[test]
fn the_flights_agree_with_pandas() {
    let Some(python) = python() else { return };
    let fetched = command(root().join("scripts/flights.sh"), &[]).output().unwrap();
    if !fetched.status.success() {
        return skips::skip("their data cannot be fetched");
    }
    let data = String::from_utf8(fetched.stdout).unwrap();
    succeeds(command(python, &["examples/flights/tests/test_flights.py"]).arg(built("flights")).arg(data.trim()));
}

#[test]
fn the_shop_passes_its_drill() {
    let finds_postgres = "compgen -G '/usr/lib/postgresql/*/bin/initdb' || command -v initdb";
    if !command("bash", &["-c", finds_postgres]).status().unwrap().success() {
        return skips::skip("PostgreSQL is not installed");
    }
    runs("shop-drill", &[]);
}

#[test]
fn small_queries_of_tpch_agree_with_duckdb() {
    if python().is_some() {
        succeeds(&mut command(built("actinic-bench-libraries"), &["tpch", "--quick"]));
    }
}

#[test]
fn task_graphs_have_the_right_results() {
    runs("actinic-bench-graphs", &["--lengths", "1000"]);
}

#[test]
fn actor_programs_and_maps_have_the_right_results() {
    runs("actinic-bench-programs", &["--quick"]);
}

/// A script that compiles programs with the libraries of the tests. Its input is Cargo's list of them.
fn with_libraries(script: &str, arguments: &[&str]) {
    succeeds(command(root().join(script), arguments).stdin(fs::File::open(built("build.json")).unwrap()));
}

#[test]
fn each_method_compiles_little_code() {
    with_libraries("benches/compile_cost.py", &["lines"]);
}

#[test]
fn wrong_programs_do_not_compile() {
    with_libraries("tests/compile_fail/check.py", &[]);
}

#[test]
fn actinic_resolves_beside_other_crates() {
    succeeds_if_it_reaches("the registry", &mut command(root().join("tests/guest/resolve.py"), &[]));
}

#[test]
fn the_page_of_benchmarks_passes_its_tests() {
    succeeds(&mut command("python3", &["benches/test_page.py"]));
}

/// Ray's side of the benchmarks, as far as that goes without Ray.
#[test]
fn the_scripts_beside_ray_are_valid() {
    succeeds(&mut command(root().join("benches/peers/check.sh"), &[]));
}
