//! Second factors.

use api::console::v1::{FactorRequest, People};
use api::v1::ChangeReply;

use super::{Console, gate};
use crate::core::access::second_factor;
use crate::services::rpc::refusal::Refusal;

impl Console {
    pub(super) async fn set_factor(
        &self,
        name: &str,
        asked: &FactorRequest,
    ) -> Result<ChangeReply, Refusal> {
        const WHAT: &str = "the second factor was not set up";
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
