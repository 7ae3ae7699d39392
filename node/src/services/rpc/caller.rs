//! The caller of a request: the server that shows its certificate, and the member for which it passes the call on.

use consensus::state::{ClusterState, ServerId};
use tonic::Request;
use tonic::metadata::MetadataValue;

/// The header that names the member for which a relay passes a call on. The receiver checks this member too, because it may
/// know of a removal that the relay has not heard of.
const ORIGIN: &str = "sidekick-origin";

/// Both servers must be members: the one that shows its certificate, and the one for which it passes the call on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerCaller {
    shown: Option<ServerId>,
    origin: Option<ServerId>,
    /// The certificate is that of a restricted witness.
    pub(crate) is_restricted: bool,
}

/// The server that calls, as the cluster state knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallerStanding {
    Member,
    /// Removed for good.
    Removed,
    Unknown,
}

impl PeerCaller {
    pub(crate) fn of<T>(request: &Request<T>) -> PeerCaller {
        let peer = request.extensions().get::<consensus::Peer>();
        let origin = request.metadata().get(ORIGIN);
        PeerCaller {
            shown: peer.map(|peer| peer.0),
            is_restricted: request
                .extensions()
                .get::<consensus::Restricted>()
                .is_some(),
            // A header that is no number becomes server 0, which is never a member.
            origin: origin.map(|origin| ServerId(number(origin).unwrap_or(0))),
        }
    }

    /// The server whose certificate came with the request.
    pub(crate) fn shown(self) -> Option<ServerId> {
        self.shown
    }

    /// The member for which a relay passes the call on; `None` without a relay.
    pub(crate) fn origin(self) -> Option<ServerId> {
        self.origin
    }
}

impl CallerStanding {
    pub(crate) fn of(server: ServerId, state: &ClusterState) -> CallerStanding {
        if state.removed.contains(&server) {
            CallerStanding::Removed
        } else if state.members.contains_key(&server) {
            CallerStanding::Member
        } else {
            CallerStanding::Unknown
        }
    }
}

/// Makes a request of `call`. A relay names the member that asked it as `origin`.
pub(crate) fn request<T>(call: T, origin: Option<ServerId>) -> Request<T> {
    let mut request = Request::new(call);
    if let Some(origin) = origin {
        let metadata = request.metadata_mut();
        metadata.insert(ORIGIN, MetadataValue::from(origin.0));
    }
    request
}

fn number(value: &MetadataValue<tonic::metadata::Ascii>) -> Option<u64> {
    value.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relayed_call_names_its_origin() {
        assert_eq!(PeerCaller::of(&request((), None)).origin(), None);
        let passed_on = request((), Some(ServerId(7)));
        assert_eq!(PeerCaller::of(&passed_on).origin(), Some(ServerId(7)));
        assert_eq!(
            PeerCaller::of(&passed_on).shown(),
            None,
            "only a certificate proves who calls"
        );
    }

    #[test]
    fn a_forged_origin_is_no_member() {
        let mut request = Request::new(());
        let forged = MetadataValue::from_static("7; 8");
        request.metadata_mut().insert(ORIGIN, forged);
        assert_eq!(PeerCaller::of(&request).origin(), Some(ServerId(0)));
    }

    #[test]
    fn regression_a_relay_does_not_readmit_a_removed_server() {
        let state = ClusterState {
            removed: [ServerId(4)].into(),
            ..ClusterState::default()
        };
        assert_eq!(
            CallerStanding::of(ServerId(4), &state),
            CallerStanding::Removed
        );
        assert_eq!(
            CallerStanding::of(ServerId(0), &state),
            CallerStanding::Unknown
        );
    }
}
