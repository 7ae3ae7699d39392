//! What the release of another member supports. The enum `Feature` in `peer.proto` is the list.

use crate::console::v1::Setup;
pub use crate::peer::v1::Feature;
use crate::peer::v1::{CheckModuleReply, EnrolRequest};

fn all() -> Vec<i32> {
    (1..)
        .take_while(|number| Feature::try_from(*number).is_ok())
        .collect()
}

impl CheckModuleReply {
    /// A reply that announces the features of this release, also to earlier ones.
    pub fn of_this_release() -> CheckModuleReply {
        CheckModuleReply {
            features: all(),
            reconfigures: true,
            knows_farms: true,
            knows_documents: true,
            knows_channel_formats: true,
            knows_names: true,
            knows_logins: true,
            knows_write_behind: true,
            knows_mirrors_without_files: true,
            ..CheckModuleReply::default()
        }
    }

    /// Whether the member that has replied supports `feature`.
    pub fn supports(&self, feature: Feature) -> bool {
        let flags = [
            (Feature::Reconfiguration, self.reconfigures),
            (Feature::Farms, self.knows_farms),
            (Feature::Documents, self.knows_documents),
            (Feature::ChannelFormats, self.knows_channel_formats),
            (Feature::Names, self.knows_names),
            (Feature::Logins, self.knows_logins),
            (Feature::WriteBehind, self.knows_write_behind),
            (
                Feature::MirrorsWithoutFiles,
                self.knows_mirrors_without_files,
            ),
        ];
        self.features.contains(&feature.into()) || flags.contains(&(feature, true))
    }
}

impl EnrolRequest {
    /// A request that announces the features of this release, also to earlier ones.
    pub fn of_this_release() -> EnrolRequest {
        EnrolRequest {
            features: all(),
            knows_farms: true,
            knows_documents: true,
            knows_channel_formats: true,
            knows_logins: true,
            knows_mirrors_without_files: true,
            ..EnrolRequest::default()
        }
    }

    /// Whether the joining server supports `feature`. Before 0.3 some features have no flag here; a flag of the same release implies them.
    pub fn supports(&self, feature: Feature) -> bool {
        let flags = [
            (Feature::Reconfiguration, self.knows_farms),
            (Feature::Names, self.knows_logins),
            (Feature::WriteBehind, self.knows_logins),
            (Feature::Farms, self.knows_farms),
            (Feature::Documents, self.knows_documents),
            (Feature::ChannelFormats, self.knows_channel_formats),
            (Feature::Logins, self.knows_logins),
            (
                Feature::MirrorsWithoutFiles,
                self.knows_mirrors_without_files,
            ),
        ];
        self.features.contains(&feature.into()) || flags.contains(&(feature, true))
    }

    /// Whether it supports everything that this release does.
    pub fn supports_all(&self) -> bool {
        all()
            .into_iter()
            .flat_map(Feature::try_from)
            .all(|it| self.supports(it))
    }
}

impl Setup {
    /// Whether the daemon supports a feature of the console. Release 0.2 added both, and has one flag for them.
    pub fn supports(&self, feature: Feature) -> bool {
        self.knows_channel_formats && matches!(feature, Feature::ChannelFormats | Feature::Logins)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_feature_of_the_protocol_is_announced() {
        let protocol = include_str!("../proto/sidekick/peer/v1/peer.proto");
        assert_eq!(all().len(), protocol.matches("  FEATURE_").count() - 1);
    }

    #[test]
    fn a_feature_is_read_from_the_list_or_from_its_released_flag() {
        let released = CheckModuleReply {
            knows_farms: true,
            ..CheckModuleReply::default()
        };
        assert!(released.supports(Feature::Farms) && !released.supports(Feature::Logins));
        let later = EnrolRequest {
            features: vec![Feature::Names.into(), 1000],
            ..EnrolRequest::default()
        };
        assert!(later.supports(Feature::Names) && !later.supports(Feature::Farms));
    }
}
