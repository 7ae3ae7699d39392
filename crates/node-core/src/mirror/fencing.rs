//! Decides whether fencing has succeeded, from the result of each step (R8).
//!
//! The first step cannot fail: a fenced gate answers every request of the module with an error. The agent always tries the next ones. This
//! file decides whether it needs the last one, the reset.

/// The results of the steps that can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FenceResults {
    /// No virtual address of the module is on this server.
    pub addresses_gone: bool,
    /// No process of the module lives.
    pub processes_gone: bool,
    /// The mount is detached and its connection ended.
    pub mount_gone: bool,
}

/// The outcome of a fencing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FencingOutcome {
    /// Nothing of the former role is left.
    Fenced,
    /// The processes that survive have neither files nor an address, so the agent only logs them.
    Harmless(&'static str),
    /// Only a reset of this machine is left.
    Reset(&'static str),
}

/// Judges a fencing.
pub fn judge(results: FenceResults) -> FencingOutcome {
    match results {
        FenceResults {
            addresses_gone: true,
            processes_gone: true,
            mount_gone: true,
        } => FencingOutcome::Fenced,
        FenceResults {
            addresses_gone: true,
            processes_gone: false,
            mount_gone: true,
        } => FencingOutcome::Harmless(
            "processes of the module could not be killed, but have neither its files nor its address",
        ),
        FenceResults {
            addresses_gone: true,
            processes_gone: true,
            mount_gone: false,
        } => FencingOutcome::Harmless(
            "the mount cannot be removed, but no process uses it and it serves nothing",
        ),
        FenceResults {
            addresses_gone: true,
            processes_gone: false,
            mount_gone: false,
        } => FencingOutcome::Reset(
            "processes of the module could not be killed, and its mount cannot be aborted",
        ),
        FenceResults {
            addresses_gone: false,
            processes_gone: true | false,
            mount_gone: true | false,
        } => FencingOutcome::Reset(
            "the virtual address is still on this server, while another may be primary",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_is_reset_only_when_no_softer_step_worked() {
        // Addresses, processes and mount: gone or not. F: fenced, h: harmless, R: reset.
        let table = [
            ([true, true, true], 'F'),
            ([true, false, true], 'h'),
            ([true, true, false], 'h'),
            ([true, false, false], 'R'),
            ([false, true, true], 'R'),
            ([false, true, false], 'R'),
            ([false, false, true], 'R'),
            ([false, false, false], 'R'),
        ];
        for ([addresses_gone, processes_gone, mount_gone], expected) in table {
            let results = FenceResults {
                addresses_gone,
                processes_gone,
                mount_gone,
            };
            let letter = match judge(results) {
                FencingOutcome::Fenced => 'F',
                FencingOutcome::Harmless(_) => 'h',
                FencingOutcome::Reset(_) => 'R',
            };
            assert_eq!(letter, expected, "{results:?}");
        }
    }
}
