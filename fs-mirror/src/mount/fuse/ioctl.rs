//! The `ioctl` requests of `lsattr` and `chattr`.

use fuser::{Errno, ReplyIoctl, Request};
use rustix::fs::IFlags;
use rustix::ioctl::opcode;

use super::convert::{caller, errno};
use super::{Answer, Frontend};
use crate::fs::NodeId;

/// The size of `struct fsxattr`, which begins with the flags.
const FSXATTR_BYTES: usize = 28;
const GET_FLAGS: u32 = opcode::read::<libc::c_long>(b'f', 1) as _;
const SET_FLAGS: u32 = opcode::write::<libc::c_long>(b'f', 2) as _;
/// `FS_IOC_FSGETXATTR`, which the kernel sends before it sets flags.
const GET_FSXATTR: u32 = opcode::read::<[u8; FSXATTR_BYTES]>(b'X', 31) as _;
/// `FS_XFLAG_IMMUTABLE` and `FS_XFLAG_APPEND`.
const XFLAGS: [(IFlags, u32); 2] = [(IFlags::IMMUTABLE, 0x8), (IFlags::APPEND, 0x10)];

impl Frontend {
    pub(super) fn control(
        &self,
        req: &Request,
        node: NodeId,
        command: u32,
        input: &[u8],
        reply: ReplyIoctl,
    ) {
        let output = match (command, input.first_chunk()) {
            (GET_FLAGS, _) => self
                .fs
                .flags(node)
                .map(|flags| flags.bits().to_ne_bytes().to_vec()),
            (GET_FSXATTR, _) => self.fs.flags(node).map(fsxattr),
            (SET_FLAGS, Some(bits)) => {
                let wanted = IFlags::from_bits_retain(u32::from_ne_bytes(*bits));
                match self.fs_for(req).set_flags(node, wanted, caller(req)) {
                    Ok(set) => return self.fs.complete(set.map(|()| Answer::Controlled(reply))),
                    Err(error) => Err(error),
                }
            }
            _ => return reply.error(Errno::ENOTTY),
        };
        match output {
            Ok(output) => reply.ioctl(0, &output),
            Err(error) => reply.error(errno(error)),
        }
    }
}

fn fsxattr(flags: IFlags) -> Vec<u8> {
    let set = XFLAGS.iter().filter(|(flag, _)| flags.contains(*flag));
    let mut output = set.map(|(_, bit)| bit).sum::<u32>().to_ne_bytes().to_vec();
    output.resize(FSXATTR_BYTES, 0);
    output
}
