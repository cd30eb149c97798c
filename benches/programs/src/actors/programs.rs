//! The programs. Their actors only pass notes, so the times measure the actor systems themselves.

use std::collections::VecDeque;

use super::{Behaviour, Note, Post, Program};

type MakeProgram = fn(u32) -> Program;

/// The name of each program, its constructor, and the size that is passed to the constructor.
pub(super) const PROGRAMS: [(&str, MakeProgram, u32); 9] = [
    ("ping-pong", |hops| ring(2, hops), 200_000),
    ("ring", |hops| ring(100, hops), 200_000),
    ("fan-in", fan_in, 25_000),
    ("fork-join creation", fork_join, 20_000),
    ("chameneos", chameneos, 50_000),
    ("many-to-many", many_to_many, 1_000),
    ("bounded buffer", bounded_buffer, 1_000),
    ("philosophers", philosophers, 3_000),
    ("bank", bank, 50_000),
];

const START: u8 = 0;
const REQUEST: u8 = 1;
const ANSWER: u8 = 2;
const END: u8 = 3;

fn note(kind: u8, actor: u32, value: u32) -> Note {
    Note { kind, actor, value }
}

fn actor(behaviour: impl FnMut(Note, &dyn Post) + Send + Sync + 'static) -> Behaviour {
    Box::new(behaviour)
}

fn sum_below(end: u32) -> u64 {
    (0..u64::from(end)).sum()
}

fn random_below(end: u32, seed: u32) -> u32 {
    (seed.wrapping_mul(0x9e37_79b9) >> 8) % end
}

/// Receives `left` notes, and reports the sum of their values.
fn sink(mut left: u32) -> Behaviour {
    let mut sum = 0;
    actor(move |got, post| {
        sum += u64::from(got.value);
        left -= 1;
        if left == 0 {
            post.report(sum);
        }
    })
}

/// A ring of `size` actors passes one token on, `hops` times. The last receiver reports `hops` plus its own number.
fn ring(size: u32, hops: u32) -> Program {
    let member = |me: u32| {
        actor(move |got, post| {
            if got.value == hops {
                post.report((hops + me).into());
            } else {
                post.send((me + 1) % size, note(REQUEST, me, got.value + 1));
            }
        })
    };
    let last_receiver = hops % size;
    Program { actors: (0..size).map(member).collect(), started: 1, reports: 1, sum: (hops + last_receiver).into() }
}

fn fan_in(each: u32) -> Program {
    const SENDERS: u32 = 8;
    const SINK: u32 = SENDERS;
    let sender = |me| {
        actor(move |_, post| {
            for value in 0..each {
                post.send(SINK, note(REQUEST, me, value));
            }
        })
    };
    let actors = (0..SENDERS).map(sender).chain([sink(SENDERS * each)]).collect();
    Program { actors, started: SENDERS, reports: 1, sum: u64::from(SENDERS) * sum_below(each) }
}

/// Each new actor handles one note.
fn fork_join(count: u32) -> Program {
    let reporter = |me: u32| actor(move |_, post| post.report(me.into()));
    let actors = (0..count).map(reporter).collect();
    Program { actors, started: count, reports: count, sum: sum_below(count) }
}

/// Creatures meet in pairs at a mall, and both take the third colour.
fn chameneos(meetings: u32) -> Program {
    const CREATURES: u32 = 100;
    const MALL: u32 = CREATURES;
    let creature = |me: u32| {
        let mut colour = me % 3;
        let mut met = 0;
        actor(move |got, post| {
            match got.kind {
                END => {
                    post.report(met);
                    return;
                }
                REQUEST => {
                    // This is the third colour if the two differ, and the same colour otherwise.
                    colour = (6 - colour - got.value) % 3;
                    post.send(got.actor, note(ANSWER, me, colour));
                }
                ANSWER => colour = got.value,
                _ => {}
            }
            if got.kind != START {
                met += 1;
            }
            post.send(MALL, note(REQUEST, me, colour));
        })
    };
    let mut meetings_left = meetings;
    let mut waiting = None;
    let mall = actor(move |got, post| match waiting.take() {
        Some(other) => {
            meetings_left -= 1;
            post.send(other, got);
        }
        None if meetings_left == 0 => post.send(got.actor, note(END, MALL, 0)),
        None => waiting = Some(got.actor),
    });
    Program {
        actors: (0..CREATURES).map(creature).chain([mall]).collect(),
        started: CREATURES,
        reports: CREATURES,
        sum: 2 * u64::from(meetings),
    }
}

/// Each actor pings random others, one at a time.
fn many_to_many(pings: u32) -> Program {
    const ACTORS: u32 = 120;
    let member = |me: u32| {
        actor(move |got, post| {
            if got.kind == REQUEST {
                post.send(got.actor, note(ANSWER, me, got.value + 1));
            } else if got.value == pings {
                post.report((me + pings).into());
            } else {
                let other = random_below(ACTORS, me * pings + got.value);
                post.send(other, note(REQUEST, me, got.value));
            }
        })
    };
    Program {
        actors: (0..ACTORS).map(member).collect(),
        started: ACTORS,
        reports: ACTORS,
        sum: sum_below(ACTORS) + u64::from(ACTORS * pings),
    }
}

/// Producers wait while the buffer is full, and consumers while it is empty.
fn bounded_buffer(each: u32) -> Program {
    const PAIRS: u32 = 40;
    const BUFFER: u32 = 2 * PAIRS;
    const CAPACITY: usize = 10;
    let producer = |me| {
        let mut items = 0..each;
        actor(move |_, post| {
            if let Some(item) = items.next() {
                post.send(BUFFER, note(ANSWER, me, item));
            }
        })
    };
    let consumer = |me| {
        let mut requests_left = each;
        let mut sum = 0;
        actor(move |got, post| {
            sum += u64::from(got.value);
            if requests_left == 0 {
                post.report(sum);
            } else {
                requests_left -= 1;
                post.send(BUFFER, note(REQUEST, me, 0));
            }
        })
    };
    let mut offers = VecDeque::<Note>::new();
    let mut demands = VecDeque::<Note>::new();
    let mut items = VecDeque::new();
    let buffer = actor(move |got, post| {
        if got.kind == REQUEST {
            demands.push_back(got);
        } else {
            offers.push_back(got);
        }
        // Each waiting demand takes one item out below, so it makes room for one more offer.
        let room = CAPACITY + demands.len() - items.len();
        let accepted = offers.len().min(room);
        for offer in offers.drain(..accepted) {
            items.push_back(offer.value);
            post.send(offer.actor, note(REQUEST, BUFFER, 0));
        }
        let served = items.len().min(demands.len());
        for (item, demand) in items.drain(..served).zip(demands.drain(..served)) {
            post.send(demand.actor, note(ANSWER, BUFFER, item));
        }
    });
    let producers = (0..PAIRS).map(producer);
    let consumers = (PAIRS..2 * PAIRS).map(consumer);
    let actors = producers.chain(consumers).chain([buffer]).collect();
    Program { actors, started: 2 * PAIRS, reports: PAIRS, sum: u64::from(PAIRS) * sum_below(each) }
}

/// A waiter hands out pairs of forks. It holds each request until both forks are free, so all systems pass the same number of notes.
fn philosophers(meals: u32) -> Program {
    const SEATS: u32 = 20;
    const WAITER: u32 = SEATS;
    // The state of a philosopher is the kind of the last note that it has exchanged with the waiter.
    const THINKING: u8 = END;
    const HUNGRY: u8 = REQUEST;
    const EATING: u8 = ANSWER;
    let philosopher = |me| {
        let mut eaten = 0;
        actor(move |got, post| {
            if got.kind == ANSWER {
                eaten += 1;
                post.send(WAITER, note(END, me, 0));
            }
            if eaten == meals {
                post.report(eaten.into());
            } else {
                post.send(WAITER, note(REQUEST, me, 0));
            }
        })
    };
    let mut states = [THINKING; SEATS as usize];
    let around = |seat: u32| [seat + SEATS - 1, seat, seat + 1].map(|seat| seat % SEATS);
    let waiter = actor(move |got, post| {
        states[got.actor as usize] = got.kind;
        for seat in around(got.actor) {
            if states[seat as usize] != HUNGRY {
                continue;
            }
            let has_free_forks = around(seat).iter().all(|other| states[*other as usize] != EATING);
            if has_free_forks {
                states[seat as usize] = EATING;
                post.send(seat, note(ANSWER, WAITER, 0));
            }
        }
    });
    Program {
        actors: (0..SEATS).map(philosopher).chain([waiter]).collect(),
        started: SEATS,
        reports: SEATS,
        sum: (SEATS * meals).into(),
    }
}

/// A transfer goes from the teller to one account, on to another, and back. An account makes one transfer at a time. At the end, each
/// account reports its balance.
fn bank(transfers: u32) -> Program {
    const TELLER: u32 = 0;
    const ACCOUNTS: u32 = 1_000;
    const OPENING_BALANCE: u64 = 1 << 40;
    const CREDIT: u8 = 4;
    let mut unfinished = transfers;
    let teller = actor(move |got, post| {
        if got.kind == START {
            for amount in 0..transfers {
                let payer = 1 + random_below(ACCOUNTS, 2 * amount);
                let payee = 1 + random_below(ACCOUNTS, 2 * amount + 1);
                post.send(payer, note(REQUEST, payee, amount));
            }
        } else {
            unfinished -= 1;
        }
        if unfinished == 0 {
            for account in 1..=ACCOUNTS {
                post.send(account, note(END, TELLER, 0));
            }
        }
    });
    let account = |me| {
        let mut balance = OPENING_BALANCE;
        // The first order is the running transfer.
        let mut orders = VecDeque::new();
        actor(move |got, post| {
            let is_idle = match got.kind {
                END => {
                    post.report(balance);
                    return;
                }
                CREDIT => {
                    balance += u64::from(got.value);
                    post.send(got.actor, note(ANSWER, me, 0));
                    return;
                }
                REQUEST => {
                    let had_no_order = orders.is_empty();
                    orders.push_back(got);
                    had_no_order
                }
                // The only other kind is the payee's `ANSWER`, which ends the running transfer.
                _ => {
                    orders.pop_front();
                    post.send(TELLER, got);
                    true
                }
            };
            if is_idle && let Some(order) = orders.front() {
                balance -= u64::from(order.value);
                post.send(order.actor, note(CREDIT, me, order.value));
            }
        })
    };
    let actors = [teller].into_iter().chain((1..=ACCOUNTS).map(account)).collect();
    Program { actors, started: 1, reports: ACCOUNTS, sum: u64::from(ACCOUNTS) * OPENING_BALANCE }
}
