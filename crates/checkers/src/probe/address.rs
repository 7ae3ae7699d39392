//! `<ip>`: no other machine has the virtual address.

use crate::Programs;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use std::net::IpAddr;
use std::sync::Arc;

pub(super) struct Address {
    address: IpAddr,
    programs: Arc<dyn Programs>,
}

impl Address {
    pub(super) fn new(address: IpAddr, programs: Arc<dyn Programs>) -> Address {
        Address { address, programs }
    }
}

#[async_trait]
impl Look for Address {
    async fn look(&self) -> Found {
        let address = self.address;
        match self.programs.other_owner(address) {
            Some(story) => Err(Fault::Down(story)),
            None => Ok(format!("no other machine has {address}")),
        }
    }

    fn silence(&self) -> Fault {
        let address = self.address;
        Fault::Unclear(format!(
            "the search for other owners of {address} does not finish"
        ))
    }
}
