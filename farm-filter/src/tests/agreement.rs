//! The kernel programs against the reference classifier, through `BPF_PROG_TEST_RUN`.

use std::collections::HashMap;
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener, TcpStream};

use aya::programs::{ProgramError, SchedClassifier, Xdp};
use aya::{TestRun, TestRunOptions};

use super::corpus::{self, Dice, PORTS};
use super::network::Machine;
use super::reference::Reference;
use crate::counters::Verdict;
use crate::kernel::layout::Constants;
use crate::kernel::{EARLY, INGRESS, Programs};
use crate::{
    ADDRESSES_MAX, BUCKETS, Counters, Delivery, GROUPS_MAX, GroupTable, Mac, Protocol, RULES_MAX,
    Rule, Rules, Settings, Slot, Spread, Table,
};

const FARMS: u64 = 20;
const TABLES_PER_FARM: usize = 10;
const FRAMES_PER_TABLE: usize = 5000;
const SLOTS: [Slot; 4] = [0, 3, 7, 15];

const TC_CONTINUE: u32 = u32::MAX;
const TC_DROP: u32 = 2;
const TC_REDIRECT: u32 = 7;
const XDP_DROP: u32 = 1;

/// Goal: the same action and the same bytes for each frame, and the same counters after each table. The farms have loopback
/// addresses, so that the kernel finds real connections.
#[test]
#[ignore = "needs root and network namespaces"]
fn kernel_and_reference_agree_on_a_million_frames() {
    let machine = Machine::new();
    machine.within(|| {
        let _listener = TcpListener::bind("[::]:80").unwrap();
        let clients: Vec<_> = ["127.0.0.1:80", "[::1]:80"]
            .repeat(16)
            .iter()
            .map(|to| TcpStream::connect(to).unwrap())
            .collect();
        let farms: Vec<_> = (0..FARMS)
            .map(|seed| compare_farm(seed, &clients).by_verdict())
            .collect();
        for (index, (name, _)) in farms[0].iter().enumerate() {
            let count: u64 = farms.iter().map(|farm| farm[index].1).sum();
            assert!(
                count > 1000 || *name == "guarded",
                "only {count} frames were {name}"
            );
        }
    });
}

fn compare_farm(seed: u64, clients: &[TcpStream]) -> Counters {
    let dice = &mut Dice(seed);
    let mut reference = Reference {
        settings: some_settings(dice, seed),
        own_mac: Mac([2, 0, 0, 0, 1, 1]),
        table: Table::default(),
        has_lease: false,
        connections: clients
            .iter()
            .map(|client| (client.local_addr().unwrap(), client.peer_addr().unwrap()))
            .collect(),
        datagrams: HashMap::new(),
    };
    let mut programs =
        Programs::load(&Constants::new(&reference.settings, reference.own_mac)).unwrap();
    programs.load_early().unwrap();
    let mut expected = Counters::default();
    for round in 0..TABLES_PER_FARM {
        reference.table = some_table(dice);
        reference.has_lease = round != 5;
        programs.set_table(&reference.table, reference.settings.slot);
        programs.set_lease(if reference.has_lease { u64::MAX } else { 0 });
        let mut compared = 0;
        while compared < FRAMES_PER_TABLE {
            let frame = corpus::frame(dice, &reference);
            compared += usize::from(compare_frame(
                &programs,
                &mut reference,
                &frame,
                &mut expected,
            ));
        }
        assert_eq!(
            programs.counters().unwrap().by_verdict(),
            expected.by_verdict(),
            "farm {seed}"
        );
    }
    expected
}

/// Returns false for a frame that the kernel does not run: newer ones want a whole IP header after an untagged Ethernet header.
fn compare_frame(
    programs: &Programs,
    reference: &mut Reference,
    frame: &[u8],
    expected: &mut Counters,
) -> bool {
    let options = || TestRunOptions {
        data_in: Some(frame),
        ..TestRunOptions::new()
    };
    let mut out = [0; 2048];
    let ingress: &SchedClassifier = programs.program(INGRESS).try_into().unwrap();
    let run = match ingress.test_run(TestRunOptions {
        data_out: Some(&mut out),
        ..options()
    }) {
        Err(ProgramError::SyscallError(_)) if frame.len() < 54 => return false,
        result => result.unwrap(),
    };
    let (verdict, sent) = reference.classify(frame).unzip();
    let action = match verdict {
        None | Some(Verdict::Taken | Verdict::Kept | Verdict::EarlyFragment) => TC_CONTINUE,
        Some(Verdict::Answered | Verdict::Forwarded) => TC_REDIRECT,
        Some(_) => TC_DROP,
    };
    assert_eq!(run.return_value, action, "{verdict:?} {frame:02x?}");
    assert_eq!(
        &out[..run.data_size_out as usize],
        sent.flatten().as_deref().unwrap_or(frame),
        "{verdict:?} {frame:02x?}"
    );
    if let Some(verdict) = verdict {
        expected.0[verdict as usize] += 1;
    }
    let early: &Xdp = programs.program(EARLY).try_into().unwrap();
    if reference.settings.delivery == Delivery::Flooded
        && early.test_run(options()).unwrap().return_value == XDP_DROP
    {
        assert_eq!(verdict, Some(Verdict::Left), "XDP dropped {frame:02x?}");
        expected.0[Verdict::Left as usize] += 1;
    }
    true
}

/// Every third farm is as large as the limits allow, because the verifier must accept that too.
fn some_settings(dice: &mut Dice, seed: u64) -> Settings {
    let (address_count, rule_count) = if seed.is_multiple_of(3) {
        (ADDRESSES_MAX, RULES_MAX)
    } else {
        (3, 10)
    };
    let mut addresses = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    addresses.extend((2..address_count).map(|index| dice.address(index % 2 == 1)));
    let rules = (0..rule_count)
        .map(|_| Rule {
            address: (!dice.one_in(rule_count / 4)).then(|| dice.pick(&addresses)),
            port: (!dice.one_in(4)).then(|| dice.pick(&PORTS)),
            protocol: dice.pick(&[Protocol::Tcp, Protocol::Udp]),
            spread: dice.pick(&[Spread::OnAddr, Spread::OnPort, Spread::OnIpId]),
            group: dice.below(GROUPS_MAX) as u8,
        })
        .collect();
    Settings {
        name: "web".to_owned(),
        interface: "lo".to_owned(),
        virtual_mac: Mac::virtual_for(addresses[2]),
        delivery: [Delivery::Flooded, Delivery::Directed][seed as usize % 2],
        slot: dice.pick(&SLOTS),
        rules: Rules {
            addresses,
            rules,
            key: dice.bytes(),
        },
        run_dir: Default::default(),
    }
}

fn some_table(dice: &mut Dice) -> Table {
    let groups = (0..GROUPS_MAX - dice.below(2))
        .map(|_| GroupTable {
            owners: std::array::from_fn(|_| (!dice.one_in(10)).then(|| dice.pick(&SLOTS))),
            stragglers: SLOTS
                .iter()
                .rev()
                .map(|slot| (*slot, (0..BUCKETS).filter(|_| dice.one_in(3)).collect()))
                .collect(),
        })
        .collect();
    let macs = SLOTS.map(|slot| (slot, Mac([2, 0, 0, 0, 0, slot])));
    Table {
        groups,
        macs: macs[dice.below(2)..].to_vec(),
    }
}
