//! Second factors, and the guard of the settings that an earlier release would ignore and then drop.

use api::console::v1::{FactorRequest, KeptCertificate, OpenId, People};
use api::features::Feature;
use api::v1::ChangeReply;
use consensus::state::ClusterState;

use super::documents::{Content, open};
use super::{Console, gate};
use crate::core::access::second_factor;
use crate::member::Member;
use crate::services::module::setup::preflight::check_releases;
use crate::services::rpc::lookup::require_member;
use crate::services::rpc::refusal::Refusal;

/// True when a server that does not know these settings must not join. A document that does not open counts as one with them.
pub(in crate::services) fn has_newer_logins(member: &Member, state: &ClusterState) -> bool {
    let (Ok(people), Ok(certificate)) = (
        open::<People>(member, state.documents.get(People::NAME)),
        open::<KeptCertificate>(member, state.documents.get(KeptCertificate::NAME)),
    ) else {
        return true;
    };
    people
        .users
        .iter()
        .any(|user| !user.factor_secret.is_empty())
        || people
            .openid
            .is_some_and(|openid| !openid.fresh_login.is_empty())
        || !certificate.further_names.is_empty()
}

impl Console {
    /// Refuses the `novelty` unless every member says that it knows it.
    pub(super) async fn require_known(&self, what: &str, novelty: &str) -> Result<(), Refusal> {
        let member = require_member(&self.daemon, what)?;
        check_releases(&member, what, novelty, Feature::Logins).await
    }

    pub(super) async fn check_fresh_login(&self, what: &str, new: &OpenId) -> Result<(), Refusal> {
        let kept = self.read::<People>()?.openid.unwrap_or_default();
        if new.fresh_login.is_empty() || new.fresh_login == kept.fresh_login {
            return Ok(());
        }
        self.require_known(what, "setting fresh_login").await
    }

    pub(super) async fn set_factor(
        &self,
        name: &str,
        asked: &FactorRequest,
    ) -> Result<ChangeReply, Refusal> {
        const WHAT: &str = "the second factor was not set up";
        // The console of an earlier release would let this user in with the password alone.
        self.require_known(WHAT, "second factor of a user").await?;
        let writing = self.writing(WHAT, &asked.author, asked.dry_run).await?;
        let (people, note) = writing.tried::<People>(|all, context| {
            second_factor::set(all, name, &asked.secret, asked.step, context)
        })?;
        if people.changes_off {
            return Err(gate::read_only());
        }
        writing.write(&people, Some(note)).await
    }

    /// It is no event, because the history has the login.
    pub(super) async fn spend_code(&self, asked: &FactorRequest) -> Result<ChangeReply, Refusal> {
        const WHAT: &str = "you are not logged in";
        let writing = self.writing(WHAT, "console", false).await?;
        let mut people: People = writing.read()?;
        if !second_factor::spend(&mut people, &asked.name, asked.step) {
            return Err(Refusal::invalid(WHAT, "the code was already used"));
        }
        writing.write(&people, None).await
    }
}
