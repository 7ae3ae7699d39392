//! The loaded programs of one farm, and their maps. Loading them changes nothing on any interface.

pub(crate) mod layout;

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::Ordering::SeqCst;

use aya::maps::{Map, PerCpuArray};
use aya::programs::{Program, ProgramError, SchedClassifier, Xdp};
use aya::{Ebpf, EbpfLoader, TestRun, TestRunOptions};
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

use crate::{AttachError, Counters, Slot, Table};
use layout::{Constants, Mapping};

pub(crate) const INGRESS: &str = "farm_ingress";
pub(crate) const EGRESS: &str = "farm_egress";
pub(crate) const EARLY: &str = "farm_early";
const CLOCK: &str = "farm_clock";
const IN_OBJECT: &str = "bpf/filter.c defines it";

/// The thread may lose its processor between the two clocks, but hardly so many times in a row.
const CLOCK_SAMPLES: usize = 8;

pub(crate) struct Programs {
    object: Ebpf,
    shared: Mapping,
    /// Held while the bank that is not active is written.
    filling: Mutex<()>,
    /// The kernel's boot clock minus that of this process. It errs low, so a lease never ends late.
    clock_offset_ns: i64,
}

impl Programs {
    /// Loads the tc programs, without a lease and without buckets.
    pub(crate) fn load(constants: &Constants) -> Result<Programs, AttachError> {
        let bytes = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/filter.o"));
        let mut object = EbpfLoader::new()
            .override_global("settings", constants, true)
            .load(bytes)
            .map_err(AttachError::refused)?;
        for name in [INGRESS, EGRESS, CLOCK] {
            <&mut SchedClassifier>::try_from(object.program_mut(name).expect(IN_OBJECT))
                .and_then(SchedClassifier::load)
                .map_err(AttachError::refused)?;
        }
        let Some(Map::Array(map)) = object.map("farm_shared") else {
            unreachable!("{IN_OBJECT}");
        };
        let mut programs = Programs {
            shared: Mapping::new(map.fd().as_fd()).map_err(AttachError::refused)?,
            object,
            filling: Mutex::new(()),
            clock_offset_ns: i64::MIN,
        };
        for _ in 0..CLOCK_SAMPLES {
            let sample = programs.compare_clocks().map_err(AttachError::refused)?;
            programs.clock_offset_ns = programs.clock_offset_ns.max(sample);
        }
        Ok(programs)
    }

    fn compare_clocks(&self) -> Result<i64, ProgramError> {
        <&SchedClassifier>::try_from(self.program(CLOCK))?.test_run(TestRunOptions {
            data_in: Some(&[0; 64]),
            ..TestRunOptions::new()
        })?;
        Ok(self.shared.clock_ns.load(SeqCst).wrapping_sub(boot_ns()) as i64)
    }

    /// Loads the XDP program. Once attached, it stays until `self` is dropped or the process ends.
    pub(crate) fn load_early(&mut self) -> Result<&mut Xdp, ProgramError> {
        let early: &mut Xdp = self
            .object
            .program_mut(EARLY)
            .expect(IN_OBJECT)
            .try_into()?;
        early.load()?;
        Ok(early)
    }

    pub(crate) fn program(&self, name: &str) -> &Program {
        self.object.program(name).expect(IN_OBJECT)
    }

    pub(crate) fn fd(&self, name: &str) -> BorrowedFd<'_> {
        self.program(name).fd().expect("`load` loaded it").as_fd()
    }

    pub(crate) fn set_table(&self, table: &Table, here: Slot) {
        let _filling = self.filling.lock();
        let next = self.active_bank() ^ 1;
        self.shared.banks[next].fill(table, here);
        self.shared.active_bank.store(next as u64, SeqCst);
    }

    fn active_bank(&self) -> usize {
        self.shared.active_bank.load(SeqCst) as usize & 1
    }

    pub(crate) fn set_lease(&self, until_boot_ns: u64) {
        let until = until_boot_ns.saturating_add_signed(self.clock_offset_ns);
        self.shared.lease_until_ns.store(until, SeqCst);
    }

    /// Whether this server has a lease and buckets.
    pub(crate) fn is_serving(&self) -> bool {
        let now = boot_ns().saturating_add_signed(self.clock_offset_ns);
        now < self.shared.lease_until_ns.load(SeqCst)
            && self.shared.banks[self.active_bank()].owns_a_bucket()
    }

    pub(crate) fn counters(&self) -> io::Result<Counters> {
        let map = self.object.map("farm_counters").expect(IN_OBJECT);
        let map = PerCpuArray::<_, u64>::try_from(map).map_err(io::Error::other)?;
        let mut counters = Counters::default();
        for (sum, each_cpu) in counters.0.iter_mut().zip(map.iter()) {
            *sum = each_cpu.map_err(io::Error::other)?.iter().sum();
        }
        Ok(counters)
    }
}

pub(crate) fn boot_ns() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}
