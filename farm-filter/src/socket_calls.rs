//! Notes each connection that a process opens to a socket file, however short it is. The kernel must describe itself with BTF.

use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use aya::maps::{HashMap, MapData};
use aya::programs::FEntry;
use aya::{Btf, Ebpf};

use crate::calls::Result;

const IN_OBJECT: &str = "bpf/socket_calls.c defines it";
/// The size of `struct call`.
const CALL_BYTES: usize = 120;

/// The kernel detaches the program when this is dropped, or the process ends.
pub struct SocketCalls(Ebpf);

impl SocketCalls {
    /// Applies to all processes.
    ///
    /// # Errors
    /// The kernel refuses the program.
    pub fn attach() -> Result<SocketCalls> {
        let bytes = aya::include_bytes_aligned!(concat!(env!("OUT_DIR"), "/socket_calls.o"));
        let mut programs = Ebpf::load(bytes)?;
        let program = programs.program_mut("note_call").expect(IN_OBJECT);
        let program = <&mut FEntry>::try_from(program)?;
        program.load("unix_stream_connect", &Btf::from_sys_fs()?)?;
        program.attach()?;
        Ok(SocketCalls(programs))
    }

    /// The calls since the last time, each with the ID of its control group. A path is absolute, and as its caller sees it.
    ///
    /// # Errors
    /// The kernel refuses the access.
    pub fn take(&mut self) -> Result<Vec<(u64, PathBuf)>> {
        let map = self.0.map_mut("calls").expect(IN_OBJECT);
        let mut map = HashMap::<&mut MapData, [u8; CALL_BYTES], u8>::try_from(map)?;
        let mut calls = Vec::new();
        for key in Vec::from_iter(map.keys()) {
            let key = key?;
            map.remove(&key)?;
            let (control_group, path) = key
                .split_first_chunk()
                .expect("a call begins with its group");
            let path = OsStr::from_bytes(CStr::from_bytes_until_nul(path)?.to_bytes());
            calls.push((u64::from_ne_bytes(*control_group), path.into()));
        }
        Ok(calls)
    }
}
