//! Work that stalls does not keep other work from running.

use actinic::prelude::*;

use crate::{both, result};

#[remote]
fn sleep_for(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}

both! {
    fn tasks_over_their_time_limit_leave_their_cpus(_rt: Runtime) {
        let stuck = [1, 1, 1, 1, 2, 2].map(|cpus| match sleep_for.options().time_limit(Duration::from_millis(50)) {
            options if cpus == 1 => options.remote(3_600_u64),
            options => options.num_cpus(2).remote(3_600_u64),
        });
        stuck.into_iter().for_each(|task| assert!(result(task).is_err()));
        result([sleep_for.remote(0_u64), sleep_for.options().num_cpus(2).remote(0_u64)]).unwrap();
    }
}
