//! Slows the guessing of passwords down. It never locks anybody out, because an outage is when people must get in.
//!
//! A right password does not clear the count. Otherwise a reader could guess at an administrator between two logins.

use crate::problem::Problem;
use crate::quota::client_of;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

const FREE_TRIES: u32 = 5;
const DELAY_MAX_S: u64 = 60;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(15 * 60);
/// Beyond it the address with the oldest wrong try is forgotten.
const ADDRESSES_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Guessing {
    /// The addresses that have a try under way. Each needs a connection.
    trying: Mutex<HashSet<IpAddr>>,
    mistakes: Mutex<Mistakes>,
}

/// One try. It counts as wrong unless it is told otherwise, so a client gains nothing by leaving early.
pub(crate) struct Turn<'a> {
    guessing: &'a Guessing,
    address: IpAddr,
    is_wrong: bool,
}

impl Guessing {
    /// Waits until this address may try again.
    pub(crate) async fn turn(&self, address: IpAddr) -> Result<Turn<'_>, Problem> {
        let address = client_of(address);
        if !self.trying.lock().insert(address) {
            return Err(Problem::slow_down(
                "you are not logged in",
                "another login from this address is in progress",
            ));
        }
        let mut turn = Turn {
            guessing: self,
            address,
            is_wrong: false,
        };
        let delay = self.mistakes.lock().delay(address, Instant::now());
        tokio::time::sleep(delay).await;
        turn.is_wrong = true;
        Ok(turn)
    }
}

impl Turn<'_> {
    pub(crate) fn was_right(mut self) {
        self.is_wrong = false;
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.is_wrong {
            self.guessing
                .mistakes
                .lock()
                .add(self.address, Instant::now());
        }
        self.guessing.trying.lock().remove(&self.address);
    }
}

/// For each address the number of wrong tries, and the time of the last one.
#[derive(Default)]
struct Mistakes(HashMap<IpAddr, (u32, Instant)>);

impl Mistakes {
    fn delay(&self, address: IpAddr, now: Instant) -> Duration {
        match self.0.get(&address) {
            Some(&(count, last)) if count >= FREE_TRIES => {
                let seconds = 2_u64.saturating_pow(count - FREE_TRIES).min(DELAY_MAX_S);
                (last + Duration::from_secs(seconds)).saturating_duration_since(now)
            }
            Some(_) | None => Duration::ZERO,
        }
    }

    fn add(&mut self, address: IpAddr, now: Instant) {
        self.0.retain(|_, (_, last)| now < *last + FORGOTTEN_AFTER);
        let count = self.0.get(&address).map_or(0, |(count, _)| *count);
        self.0.insert(address, (count + 1, now));
        if self.0.len() > ADDRESSES_MAX
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, (_, last))| *last)
        {
            self.0.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_of_one_address_doubles_up_to_a_minute_and_is_forgotten() {
        let (mut mistakes, address, now) =
            (Mistakes::default(), [10, 0, 0, 1].into(), Instant::now());
        for seconds in [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32]
            .into_iter()
            .chain([60; 100])
        {
            assert_eq!(mistakes.delay(address, now).as_secs(), seconds);
            mistakes.add(address, now);
        }
        assert!(mistakes.delay([10, 0, 0, 2].into(), now).is_zero());
        mistakes.add(address, now + FORGOTTEN_AFTER);
        assert!(mistakes.delay(address, now + FORGOTTEN_AFTER).is_zero());
    }

    #[tokio::test]
    async fn an_address_has_one_try_at_a_time_and_an_abandoned_one_is_wrong() {
        let (guessing, address) = (Guessing::default(), [10, 0, 0, 1].into());
        let first = guessing.turn(address).await.unwrap();
        assert!(guessing.turn(address).await.is_err());
        drop(first);
        guessing.turn(address).await.unwrap().was_right();
        assert_eq!(guessing.mistakes.lock().0[&address].0, 1);
    }
}
