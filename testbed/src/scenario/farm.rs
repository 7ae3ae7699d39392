//! Farm and light modules: three servers with the real nginx, and clients over IPv4 and IPv6.

pub(super) mod apache;
mod clients;
pub(super) mod firewalls;
pub(super) mod losses;
pub(super) mod operating;
pub(super) mod sharing;
pub(super) mod timing;
mod web;

pub(super) use losses::either_of_two;

use super::Limit;
use crate::cluster::profile::Profile;

/// How soon after the loss of a server every new connection is answered.
pub(super) const ANSWERED: Limit = Limit {
    figure: "answered_ms",
    max: |profile| match profile {
        Profile::Fast => 1200.0,
        Profile::Default => 2500.0,
        Profile::Wide => profile.takeover_ms_max(),
    },
};
