//! Tests of the page that a worker shares with its node.

use std::sync::Arc;

use actinic_actors_base::{label_page::LogLabel, sorted::SortedMap};

use super::*;

fn page() -> (tempfile::TempDir, LogLabel, CurrentLabel) {
    let folder = tempfile::tempdir().unwrap();
    let log_label = LogLabel::make(&folder.path().join("node.sock"), WorkerId(7)).unwrap();
    let file = OpenOptions::new().read(true).write(true).open(folder.path().join("w7.name")).unwrap();
    let page = Page::of(&file).unwrap();
    let current_label = CurrentLabel {
        page,
        running: Vec::new(),
        shown: None,
        actors: SortedMap::new(),
        pipe_checks: PIPE_CHECKS_MAX,
        process_name: String::new(),
    };
    (folder, log_label, current_label)
}

#[test]
fn a_node_reads_the_label_even_after_its_worker_has_ended() {
    let (folder, log_label, mut current_label) = page();
    assert_eq!(log_label.look(), None);
    current_label.show(LabelSource::Function("my::crate_name::work"));
    assert_eq!(log_label.look().as_deref(), Some("work"));
    current_label.actors.insert(ActorId(1), "Counter:hits".to_owned());
    current_label.show(LabelSource::Actor(ActorId(1), "my::Counter.add"));
    drop(current_label);
    assert_eq!(log_label.look().as_deref(), Some("Counter:hits"));
    drop(log_label);
    assert!(!folder.path().join("w7.name").exists());
}

#[test]
fn a_method_of_an_unknown_actor_is_labelled_with_its_class() {
    let (_folder, log_label, mut current_label) = page();
    current_label.show(LabelSource::Actor(ActorId(1), "my::Counter.add"));
    assert_eq!(log_label.look().as_deref(), Some("Counter"));
}

#[test]
fn a_line_has_no_name_while_two_entities_run() {
    let (_folder, log_label, mut current_label) = page();
    current_label.running = vec![
        (0, LabelSource::Actor(ActorId(1), "Conversation.say")),
        (1, LabelSource::Actor(ActorId(2), "Topic.publish")),
    ];
    current_label.show_running();
    assert_eq!(log_label.look(), None);
    current_label.running.pop();
    current_label.show_running();
    assert_eq!(log_label.look().as_deref(), Some("Conversation"));
}

#[test]
fn a_worker_is_notified_of_its_output() {
    let (_folder, log_label, current_label) = page();
    assert_eq!(current_label.page.words()[PRINTED].load(Ordering::Relaxed), 0);
    log_label.look();
    assert_eq!(current_label.page.words()[PRINTED].load(Ordering::Relaxed), 1);
}

// Guarantee on a cluster: A line can have the name of a later task in two cases only: the node takes over 200 ms to read it, or it is
// the first output of a worker after 4,096 tasks.
#[test]
fn a_changing_label_is_read_whole_or_not_at_all() {
    const NAMES: [&str; 2] = ["a_short_name", "a_name_that_is_so_long_that_it_takes_several_words_of_the_page"];
    let (_folder, log_label, mut current_label) = page();
    // The output of the test itself has no reader.
    assert_eq!(log_label.look(), None);
    current_label.page.words()[PRINTED].store(0, Ordering::Relaxed);
    let done = Arc::new(AtomicBool::new(false));
    let other = done.clone();
    let writer = std::thread::spawn(move || {
        let mut turn = 0;
        while !other.load(Ordering::Relaxed) {
            current_label.show(LabelSource::Function(NAMES[turn % 2]));
            turn += 1;
        }
        turn
    });
    let mut seen = 0;
    while seen < 200 && !writer.is_finished() {
        if let Some(name) = log_label.look() {
            assert!(NAMES.contains(&name.as_str()), "{name}");
            seen += 1;
        }
        std::thread::yield_now();
    }
    done.store(true, Ordering::Relaxed);
    assert!(writer.join().unwrap() > 0);
}
