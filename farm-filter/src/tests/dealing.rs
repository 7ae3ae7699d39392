//! The table and the hash.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::corpus::Dice;
use crate::{BUCKETS, Mac, Protocol, Rule, Rules, Slot, Spread, deal};

/// The largest distance of a share from its weight, in percentage points.
fn error(powers: &[(Slot, u32)], owners: &[Option<Slot>]) -> f64 {
    let total: f64 = powers.iter().map(|(_, power)| f64::from(*power)).sum();
    let errors = powers.iter().map(|(slot, power)| {
        let owned = owners.iter().filter(|owner| **owner == Some(*slot)).count();
        (owned as f64 / owners.len() as f64 - f64::from(*power) / total).abs() * 100.0
    });
    errors.fold(0.0, f64::max)
}

fn some_powers(dice: &mut Dice, slots: Slot) -> Vec<(Slot, u32)> {
    let subset = 1 + dice.below((1 << slots) - 1);
    let power_max = dice.pick(&[1, 3, 10]);
    let members = (0..slots).filter(|slot| subset & (1 << slot) != 0);
    members
        .map(|slot| (slot, 1 + dice.below(power_max) as u32))
        .collect()
}

fn bucket(client: SocketAddr, spread: Spread) -> usize {
    let service = SocketAddr::from(([192, 0, 2, 100], 80));
    let protocol = Protocol::Tcp;
    let rules = Rules {
        addresses: vec![service.ip()],
        rules: vec![Rule {
            address: None,
            port: Some(80),
            protocol,
            spread,
            group: 0,
        }],
        key: *b"0123456789abcdef",
    };
    rules.place(client, service, protocol).unwrap().bucket
}

#[test]
fn shares_follow_the_weights() {
    let mut dice = Dice(1);
    let worst = [4, 8, 16].map(|slots| {
        let farms = (0..1000).map(|_| some_powers(&mut dice, slots));
        farms
            .map(|powers| error(&powers, &deal(&powers)))
            .fold(0.0, f64::max)
    });
    println!("largest errors among 4, 8 and 16 slots: {worst:.2?}");
    assert!(worst[0] < 1.0 && worst[1].max(worst[2]) < 2.1);
}

#[test]
fn only_the_buckets_of_the_changed_server_move() {
    let mut dice = Dice(2);
    for _ in 0..200 {
        let mut powers = some_powers(&mut dice, 16);
        let with = deal(&powers);
        let (gone, _power) = powers.swap_remove(dice.below(powers.len()));
        for (before, after) in with.into_iter().zip(deal(&powers)) {
            assert_eq!(before != after, before == Some(gone));
        }
    }
}

#[test]
fn odd_powers_and_slots_get_what_they_should() {
    assert_eq!(deal(&[(0, 0), (16, 1)]), [None; BUCKETS]);
    assert_eq!(deal(&[(0, 0), (3, 1)]), [Some(3); BUCKETS]);
    assert_eq!(
        deal(&[(0, u32::MAX), (1, u32::MAX)]),
        deal(&[(1, 1), (0, 1)])
    );
}

#[test]
fn neighbouring_clients_are_spread() {
    let powers = [(0, 1), (1, 1), (2, 2)];
    let owners = deal(&powers);
    let kinds: [fn(u16) -> (IpAddr, u16); 4] = [
        |n| (Ipv4Addr::from_bits(0x0a00_0000 + u32::from(n)).into(), 1),
        |n| (Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, n).into(), 1),
        |n| (Ipv6Addr::new(0x2001, 0xdb8, 0, n, 0, 0, 0, 1).into(), 1),
        |n| (Ipv4Addr::new(10, 0, 0, 1).into(), 32768 + 2 * n),
    ];
    for client in kinds {
        let servers: Vec<_> = (0..10_000)
            .map(|n| owners[bucket(client(n).into(), Spread::OnPort)])
            .collect();
        assert!(error(&powers, &servers) < 2.0, "{:?}", client(1));
    }
}

/// Servers of different versions share a farm. If one of these values changes, two of them answer the same packet.
#[test]
fn golden_values_stay() {
    let mut dice = Dice(3);
    let owners = (0..100).flat_map(|_| deal(&some_powers(&mut dice, 16)));
    let digest = owners.fold(0_u64, |sum, owner| {
        sum.wrapping_mul(31).wrapping_add(owner.unwrap().into())
    });
    let clients = ["198.51.100.7:40000", "[2001:db8::7]:40000"].map(|text| text.parse().unwrap());
    let buckets =
        clients.map(|client| [Spread::OnAddr, Spread::OnPort].map(|spread| bucket(client, spread)));
    assert_eq!(
        (digest, buckets),
        (5_871_415_640_269_918_223, [[1006, 649], [395, 14]])
    );
    let macs = clients.map(|client| Mac::virtual_for(client.ip()).to_string());
    assert_eq!(macs, ["5a:fe:c6:33:64:07", "5a:fe:20:01:0d:bf"]);
}
