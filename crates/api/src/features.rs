//! What the release of another member supports. The enum `Feature` in `peer.proto` is the list.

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

    /// Whether the joining server says that it supports `feature`. Releases before 0.3 mention only five.
    pub fn supports(&self, feature: Feature) -> bool {
        let flags = [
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
