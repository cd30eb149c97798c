//! Small crates with one change each, through rustdoc and the command.

use std::{fs, path::Path, process::Command};

const TOOL: &str = env!("CARGO_BIN_EXE_actinic-api");

const RELEASED: &str = "
    pub struct Settings { pub mode: Mode, /*field*/ }
    pub enum Mode { Fast { level: u8, /*inner*/ }, /*variant*/ }
    #[non_exhaustive] pub enum Failure { Lost, /*open*/ }
    pub enum Wire { Ping, /*message*/ }
    pub trait Store { fn get(&self); /*method*/ }
    #[derive(Clone)] pub struct Handle(Box<u8>);
    pub struct Marker;
    pub fn start(count: u32) -> impl Send /*captures*/ {}";

fn listing(folder: &Path, source: &str) -> String {
    fs::write(folder.join("actinic_actors_base.rs"), source).unwrap();
    let mut rustdoc = Command::new("rustdoc");
    rustdoc.args(["-Zunstable-options", "--output-format=json", "actinic_actors_base.rs"]).env("RUSTC_BOOTSTRAP", "1");
    assert!(rustdoc.current_dir(folder).status().unwrap().success());
    let listed =
        Command::new(TOOL).args(["list", "doc/actinic_actors_base.json"]).current_dir(folder).output().unwrap();
    assert!(listed.status.success(), "{listed:?}");
    // Programs reach `Mode` through `Settings`, and do not reach `Wire`.
    let exports = ["Settings", "Failure", "Store", "Handle", "Marker", "start"]
        .map(|name| format!("actinic\tpub use actinic::{name} = actinic_actors::{name}\n"));
    String::from_utf8(listed.stdout).unwrap() + &exports.concat()
}

#[test]
fn breaks_fail_and_additions_pass() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    fs::write(folder.join("released"), listing(folder, RELEASED)).unwrap();
    for (from, to, passes) in [
        ("/*open*/", "Late", true),
        ("/*method*/", "fn put(&self) {}", true),
        ("count", "number", true),
        ("/*captures*/", "+ use<>", true),
        ("(Box<u8>);", "(Box<u8>, u8);", true),
        ("(Box<u8>);", "{ inner: Box<u8> }", true),
        ("Marker;", "Marker(u8);", false),
        ("/*message*/", "Pong", true),
        ("/*variant*/", "Slow", false),
        ("/*field*/", "pub size: u8", false),
        ("/*field*/", "size: u8", false),
        ("/*inner*/", "size: u8", false),
        ("/*method*/", "fn put(&self);", false),
        ("/*method*/", "fn put<T>(&self) {}", false),
        ("#[derive(Clone)]", "", false),
        ("Box", "std::rc::Rc", false),
        ("u32", "u64", false),
        ("pub fn start", "fn start", false),
    ] {
        fs::write(folder.join("current"), listing(folder, &RELEASED.replace(from, to))).unwrap();
        let mut compare = Command::new(TOOL);
        let compared = compare.args(["compare", "released", "current"]).current_dir(folder).output().unwrap();
        assert_eq!(compared.status.success(), passes, "{from} -> {to}: {compared:?}");
    }
}

#[test]
fn a_type_can_move_into_an_internal_crate_if_its_path_and_its_variants_stay() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let mode = |path: &str| [format!("{path}\tpub enum {path}\n"), format!("{path}\tpub {path}::Fast\n")];
    fs::write(folder.join("unmoved"), mode("actinic::Mode").concat()).unwrap();
    let [declaration, variant] = mode("actinic_actors::Mode");
    let export = "actinic\tpub use actinic::Mode = actinic_actors::Mode\n".to_owned();
    for (lines, passes) in [
        (vec![&*export, &declaration, &variant], true),
        (vec![&*export, &declaration], false),
        (vec![&*declaration, &variant], false),
    ] {
        fs::write(folder.join("moved"), lines.concat()).unwrap();
        let compared = Command::new(TOOL).args(["compare", "unmoved", "moved"]).current_dir(folder).output().unwrap();
        assert_eq!(compared.status.success(), passes, "{lines:?}: {compared:?}");
    }
}

#[test]
fn a_wrapper_can_replace_an_exported_function_with_the_same_signature() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let inner = "actinic_actors::start\tpub fn actinic_actors::start(u32)\n";
    fs::write(folder.join("exported"), format!("actinic\tpub use actinic::start = actinic_actors::start\n{inner}"))
        .unwrap();
    for (parameter, passes) in [("u32", true), ("u64", false)] {
        fs::write(folder.join("wrapped"), format!("actinic::start\tpub fn actinic::start({parameter})\n{inner}"))
            .unwrap();
        let compared =
            Command::new(TOOL).args(["compare", "exported", "wrapped"]).current_dir(folder).output().unwrap();
        assert_eq!(compared.status.success(), passes, "{parameter}: {compared:?}");
    }
}
