//! Short forms for tests.

use crate::{Programs, States};
use async_trait::async_trait;
use module::{Action, Condition, Operand, Origin, ResourceName, ResourceState, Rule, Which};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// A daemon without programs and modules. Another machine may have one of its addresses.
pub(crate) struct Nobody(Option<(IpAddr, &'static str)>);

impl Nobody {
    pub(crate) fn at_all() -> Arc<Nobody> {
        Arc::new(Nobody(None))
    }

    pub(crate) fn but(address: &str, story: &'static str) -> Arc<Nobody> {
        let address = address.parse().expect("an address");
        Arc::new(Nobody(Some((address, story))))
    }
}

#[async_trait]
impl Programs for Nobody {
    async fn run(&self, _: &str, _: &[&str]) -> Result<String, String> {
        std::future::pending().await
    }

    async fn is_module_up(&self, _: &str, _: Option<&str>) -> Result<bool, String> {
        Ok(false)
    }

    fn other_owner(&self, address: IpAddr) -> Option<String> {
        let (taken, story) = self.0?;
        (taken == address).then(|| story.to_owned())
    }
}

/// `ping.a`
pub(crate) fn name(text: &str) -> ResourceName {
    let (class, id) = text.split_once('.').expect("CLASS.ID");
    ResourceName {
        class: class.to_owned(),
        id: id.to_owned(),
    }
}

pub(crate) fn states(list: &[(&str, ResourceState)]) -> States {
    list.iter()
        .map(|(text, state)| (name(text), *state))
        .collect()
}

/// `ping.a` or `remote.ping.a`
pub(crate) fn one(text: &str) -> Operand {
    let local = text.strip_prefix("remote.");
    let name = name(local.unwrap_or(text));
    Operand::Resource {
        is_remote: local.is_some(),
        class: name.class,
        which: Which::One(name.id),
    }
}

pub(crate) fn state(state: ResourceState) -> Operand {
    Operand::State(state)
}

pub(crate) fn equal(resource: &str, wanted: ResourceState) -> Condition {
    Condition::Equal(one(resource), state(wanted))
}

/// A rule that acts while `resource` is down for `seconds`.
pub(crate) fn rule(resource: &str, action: Action, seconds: u64) -> Rule {
    Rule {
        label: resource.replace('.', "_"),
        condition: equal(resource, ResourceState::Down),
        action,
        holds_for: Duration::from_secs(seconds),
        origin: Origin::Written,
    }
}
