//! Lost results of methods.

use serde::{Deserialize, Serialize};

use super::*;

#[remote(num_cpus = 1, max_restarts = -1, max_task_retries = -1)]
#[derive(Serialize, Deserialize)]
struct Press(u64);

#[remote]
impl Press {
    fn new() -> Self {
        Self(0)
    }

    fn print(&mut self, text: Vec<u64>) -> Vec<u64> {
        self.0 += 1;
        vec![text[0] + 1; LARGE]
    }

    fn proofread(&mut self, pages: Vec<ObjectRef<Vec<u64>>>) -> Result<u64, TaskError> {
        Ok(pages[0].get()?[0])
    }

    fn printed(&self) -> u64 {
        self.0
    }
}

// Guarantee on a cluster: The lost result of a retried call is computed again, but never on a state that contains its effect.
// Also tested by `a_lost_result_has_no_second_effect_on_a_saved_state`.
#[test]
fn a_lost_result_is_computed_again_on_a_new_state() {
    let (mut cluster, _rt) = apart();
    let press = Press::remote();
    let first = press.print(vec![1_u64; LARGE]);
    let _unread = press.print(vec![0_u64]);
    let last = incremented.remote(press.print(&first));
    wait_until("all have run", || last.is_ready());
    replace_node(&mut cluster);
    assert_eq!(read(&last)[0], 4);
    assert_eq!(read(&press.printed()), 2);
    replace_node(&mut cluster);
    assert_eq!(read(&first)[0], 2);
    assert_eq!(read(&press.printed()), 1);
}

#[test]
fn a_lost_result_has_no_second_effect_on_a_saved_state() {
    let (mut cluster, _rt) = apart();
    let press = Press::options().checkpoint_every(1).remote();
    let page = press.print(vec![1_u64]);
    wait_until("it has run", || page.is_ready());
    replace_node(&mut cluster);
    let error = page.get_timeout(PATIENCE).unwrap_err();
    assert!(error.to_string().contains("second effect"), "{error}");
    assert_eq!(read(&press.printed()), 1);
}

#[test]
fn a_method_does_not_wait_for_a_lost_result_of_its_actor() {
    let (mut cluster, _rt) = apart();
    let press = Press::remote();
    let page = press.print(vec![1_u64]);
    wait_until("it has run", || page.is_ready());
    replace_node(&mut cluster);
    let error = press.proofread(vec![page]).get_timeout(PATIENCE).unwrap_err();
    assert!(error.to_string().contains("may wait for it"), "{error}");
    assert_eq!(read(&press.printed()), 0);
}
