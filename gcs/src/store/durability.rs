//! The durability levels of a store on disk.
//!
//! At every level, a crash loses only whole batches, from the newest backwards. The level determines how many batches can be lost.

/// What [`Store::sync`](super::Store::sync) waits for.
///
/// | level | after a crash of the process | after a crash of the machine | cost of a sync |
/// |---|---|---|---|
/// | [`Fsync`](Self::Fsync) | nothing synced is lost | nothing synced is lost | a write to the device: 0.1 to 10 ms |
/// | [`Buffered`](Self::Buffered) | nothing synced is lost | some seconds may be lost | a system call: some µs |
/// | [`Memory`](Self::Memory) | the newest batches may be lost | some seconds may be lost | nothing |
///
/// Only `Fsync` keeps acknowledged writes. This also holds for a shard with several replicas: a replica that loses its vote or its
/// log violates the assumptions of Raft. `Buffered` and `Memory` are for clusters that can afford to lose their data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Durability {
    /// A sync returns when the device has stored the data.
    #[default]
    Fsync,
    /// A sync returns when the operating system has the data.
    Buffered,
    /// A sync does nothing. Data goes to the operating system when a buffer is full, and when the store is closed.
    Memory,
}
