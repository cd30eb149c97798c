//! Work that stalls does not keep other work from running.

use actinic::prelude::*;

use crate::{both, result};

#[remote]
fn sleep_for(seconds: u64) {
    std::thread::sleep(Duration::from_secs(seconds));
}

#[remote]
struct Shelf(u32);

#[remote]
impl Shelf {
    fn new(len: u32) -> Self {
        Self(len)
    }

    fn books(&self) -> impl Iterator<Item = u32> + '_ {
        0..self.0
    }

    fn remove_one(&mut self) -> u32 {
        self.0 -= 1;
        self.0
    }
}

both! {
    fn the_reader_of_a_method_can_change_its_actor(_rt: Runtime) {
        let shelf = Shelf::remote(300_u32);
        let sums = shelf.books().map(|book| result(book).unwrap() + result(shelf.remove_one()).unwrap());
        assert_eq!(sums.collect::<Vec<_>>(), [299; 300]);
    }

    fn an_endless_unread_stream_yields_to_a_change(_rt: Runtime) {
        let shelf = Shelf::remote(u32::MAX);
        let books = shelf.books();
        assert_eq!(result(shelf.remove_one()), Ok(u32::MAX - 1));
        assert!(result(books.last().unwrap()).unwrap_err().to_string().contains("unread items"));
    }

    fn tasks_over_their_time_limit_leave_their_cpus(_rt: Runtime) {
        let stuck = [1, 1, 1, 1, 2, 2].map(|cpus| match sleep_for.options().time_limit(Duration::from_millis(50)) {
            options if cpus == 1 => options.remote(3_600_u64),
            options => options.num_cpus(2).remote(3_600_u64),
        });
        stuck.into_iter().for_each(|task| assert!(result(task).is_err()));
        result([sleep_for.remote(0_u64), sleep_for.options().num_cpus(2).remote(0_u64)]).unwrap();
    }
}
