//! Which copy must win when two servers reconnect. It judges by rows and steps, and shares no code with the product's rule.

/// One server just before it reconnects. Rows are numbered in the order of their acknowledgement.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Side {
    /// Its copy has a row that the peer lacks, acknowledged or not.
    pub(super) has_written: bool,
    /// The last such row that was acknowledged.
    pub(super) last_row: Option<usize>,
    /// It has met its peer, or was given a takeover, since it booted.
    pub(super) is_established: bool,
    pub(super) is_serving: bool,
}

impl Side {
    /// Why all rows of this side must be served afterwards. With `None` it is enough that they are saved.
    pub(super) fn must_win(self, peer: Side) -> Option<&'static str> {
        // Between two servers that have both just booted and both serve, the tie rules decide.
        let is_newer = self.is_established || !peer.is_serving && self.last_row > peer.last_row;
        if !self.has_written {
            None
        } else if !peer.has_written {
            Some("only this side has written")
        } else if self.is_serving && is_newer && !peer.is_established {
            Some("a booting server must not displace one that serves newer writes")
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_only_writer_wins_and_then_the_side_that_has_been_serving() {
        let rebooted = |row| Side {
            has_written: true,
            last_row: Some(row),
            is_established: false,
            is_serving: true,
        };
        let established = |row| Side {
            is_established: true,
            ..rebooted(row)
        };
        let winners = |a: Side, b: Side| (a.must_win(b).is_some(), b.must_win(a).is_some());
        assert_eq!(winners(rebooted(1), Side::default()), (true, false));
        assert_eq!(winners(established(1), rebooted(2)), (true, false));
        let booting = Side {
            is_serving: false,
            ..rebooted(1)
        };
        assert_eq!(winners(booting, rebooted(2)), (false, true));
        assert_eq!(winners(rebooted(1), rebooted(2)), (false, false));
        assert_eq!(winners(established(1), established(2)), (false, false));
    }
}
