//! The service in a simulation, and as real processes that are replaced and killed.
#![allow(clippy::unwrap_used)]

mod processes;
mod simulated;

use agents::conversation::Event;

/// Checks that each answer equals the tokens of its last draft. Returns each answer with the number of its drafts.
fn answers(events: &[Event]) -> Vec<(String, usize)> {
    let mut answers = Vec::new();
    let mut drafts: Vec<(&String, String)> = Vec::new();
    for event in events {
        match event {
            Event::Token { draft, text } => {
                if drafts.last().is_none_or(|(latest, _)| *latest != draft) {
                    drafts.push((draft, String::new()));
                }
                drafts.last_mut().unwrap().1 += text;
            }
            Event::Answer(answer) => {
                assert_eq!(Some(answer), drafts.last().map(|(_, text)| text), "the tokens have a gap");
                answers.push((answer.clone(), std::mem::take(&mut drafts).len()));
            }
            _ => {}
        }
    }
    answers
}
