//! `<ip>` with an address that is not in `<vip>`: this server has it.

use super::interface::entries;
use crate::blocking::Place;
use crate::look::{Fault, Found, Look};
use async_trait::async_trait;
use std::net::IpAddr;

pub(super) struct OwnAddress {
    address: IpAddr,
    place: Place,
}

impl OwnAddress {
    pub(super) fn new(address: IpAddr) -> OwnAddress {
        OwnAddress {
            address,
            place: Place::new(),
        }
    }
}

#[async_trait]
impl Look for OwnAddress {
    async fn look(&self) -> Found {
        let address = self.address;
        let entries = entries(&self.place).await?;
        let is_wanted = |(own, _)| own == address;
        match entries.iter().find(|it| it.subnet.is_some_and(is_wanted)) {
            Some(entry) => Ok(format!("{address} is on {}", entry.name)),
            None => Err(Fault::Down(format!("this server does not have {address}"))),
        }
    }

    fn silence(&self) -> Fault {
        Fault::Unclear("the kernel does not list the addresses".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn regression_an_address_that_this_server_lacks_is_down() {
        for (address, found) in [
            ("127.0.0.1", Ok("127.0.0.1 is on lo".to_owned())),
            (
                "192.0.2.77",
                Err(Fault::Down(
                    "this server does not have 192.0.2.77".to_owned(),
                )),
            ),
        ] {
            let own = OwnAddress::new(address.parse().unwrap());
            assert_eq!(own.look().await, found);
        }
    }
}
