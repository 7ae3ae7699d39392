//! The packet filter of a farm: all servers have one address, and exactly one of them takes each packet.

/// The clients of a group are hashed into this many buckets.
pub const BUCKETS: usize = 1024;
