//! How many packets got which verdict.

/// What the filter did with a packet for the farm: `enum verdict` in `bpf/layout.h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Taken, because this server owns the bucket.
    Taken,
    /// Taken, because this server holds the connection although the bucket has moved.
    Kept,
    /// Taken, because the first fragment has not yet said whose datagram it is.
    EarlyFragment,
    /// The filter itself answered: ARP, neighbour discovery or a self-test.
    Answered,
    /// Sent on to another server.
    Forwarded,
    /// Dropped, because it is not this server's.
    Left,
    /// Dropped only because the lease has passed.
    Closed,
    /// Dropped, because no rule names its port and protocol.
    NoRule,
    /// Dropped, because it was sent to the MAC of another machine.
    Misaddressed,
    /// Dropped, because its headers are broken.
    Malformed,
    /// Kept from leaving this server.
    Guarded,
}

const NAMES: [(Verdict, &str); 11] = [
    (Verdict::Taken, "taken"),
    (Verdict::Kept, "kept"),
    (Verdict::EarlyFragment, "early_fragment"),
    (Verdict::Answered, "answered"),
    (Verdict::Forwarded, "forwarded"),
    (Verdict::Left, "left"),
    (Verdict::Closed, "closed"),
    (Verdict::NoRule, "no_rule"),
    (Verdict::Misaddressed, "misaddressed"),
    (Verdict::Malformed, "malformed"),
    (Verdict::Guarded, "guarded"),
];

/// Packets for the farm since the filter was attached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters(pub(crate) [u64; NAMES.len()]);

impl Counters {
    /// Packets that went to this server's applications.
    pub fn taken(&self) -> u64 {
        self.of(Verdict::Taken) + self.of(Verdict::Kept)
    }

    /// Packets that were left or forwarded to other servers.
    pub fn left(&self) -> u64 {
        self.of(Verdict::Left) + self.of(Verdict::Forwarded)
    }

    /// Every counter with its stable name.
    pub fn by_verdict(&self) -> Vec<(&'static str, u64)> {
        NAMES.map(|(verdict, name)| (name, self.of(verdict))).into()
    }

    pub(crate) fn of(&self, verdict: Verdict) -> u64 {
        self.0[verdict as usize]
    }
}
