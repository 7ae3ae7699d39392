//! Where the packets of other servers are dropped, and why there.

use std::fmt;

use crate::Delivery;
use crate::host::links::Link;

/// Where the packets of other servers are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// In the driver.
    Xdp,
    /// At tc ingress.
    Tc(WhyTc),
}

/// Why a filter does without XDP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhyTc {
    /// [`HookChoice::Tc`].
    Chosen,
    /// Directed delivery drops nearly nothing.
    Directed,
    /// XDP on a veth or the like copies each frame first.
    VirtualDevice,
    /// An interface runs one XDP program, which may be that of another farm.
    XdpTaken,
    /// The driver has no XDP, or not with its present settings.
    XdpRefused,
    /// The kernel cannot load a program that accepts fragmented frames.
    XdpUnsupported,
}

/// Which hook the caller wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HookChoice {
    /// XDP on a network card, and tc elsewhere.
    #[default]
    Automatic,
    /// XDP on a virtual device too.
    Xdp,
    /// Never XDP. Some drivers take the link down for a moment when XDP is attached.
    Tc,
}

impl HookChoice {
    /// The hook to try.
    pub(crate) fn on(self, link: &Link, delivery: Delivery) -> Hook {
        match self {
            HookChoice::Tc => Hook::Tc(WhyTc::Chosen),
            _ if delivery == Delivery::Directed => Hook::Tc(WhyTc::Directed),
            HookChoice::Automatic if link.is_virtual => Hook::Tc(WhyTc::VirtualDevice),
            _ if link.has_xdp => Hook::Tc(WhyTc::XdpTaken),
            HookChoice::Automatic | HookChoice::Xdp => Hook::Xdp,
        }
    }
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Hook::Xdp => "native XDP, because the driver supports it",
            Hook::Tc(WhyTc::Chosen) => "tc, because it was requested",
            Hook::Tc(WhyTc::Directed) => "tc, because directed delivery gains nothing from XDP",
            Hook::Tc(WhyTc::VirtualDevice) => "tc, because the interface is not a network card",
            Hook::Tc(WhyTc::XdpTaken) => "tc, because the interface runs another XDP program",
            Hook::Tc(WhyTc::XdpRefused) => "tc, because the driver refuses XDP",
            Hook::Tc(WhyTc::XdpUnsupported) => {
                "tc, because the kernel rejects the XDP program, which needs Linux 5.18"
            }
        })
    }
}
