//! The places of members: the servers first, then the witness, then the other voters.

use consensus::state::ServerId;

use super::message::Place;

/// The number of the member at `place`.
pub(super) fn id(place: Place) -> ServerId {
    ServerId(place as u64 + 1)
}

/// True for the first two members, which hold the modules' copies. The others only vote.
pub(super) fn holds_copies(place: Place) -> bool {
    place < 2
}

pub(super) fn is_witness(place: Place) -> bool {
    place == 2
}
