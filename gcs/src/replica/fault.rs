//! Known mistakes of Raft implementations, to test the tests.
//!
//! Each mistake is a line that some implementation once lacked. The simulation must find every one of them; otherwise a passing run
//! says nothing about other mistakes. Only tests can enable a mistake.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A vote is sent before it is durable. After a crash the replica votes again, and a term has two leaders.
    VoteBeforePersist,
    /// Entries are acknowledged before they are durable. A crash loses entries that were counted for a majority.
    AckBeforePersist,
    /// An entry of an older term counts as committed because a majority has it (the Raft paper, figure 8).
    CommitOlderTerm,
    /// Entries are applied when they are appended, before a majority has them.
    ApplyBeforeCommit,
    /// A leader answers reads without confirmation by a majority.
    ReadWithoutConfirmation,
    /// A follower confirms a leader, and then votes before the read lease of that leader has ended.
    VoteDuringLease,
}
