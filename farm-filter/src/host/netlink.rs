//! Synchronous netlink requests. A message is a fixed header and attributes; the callers know their meaning.

use std::io::{self, Read};

use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

const HEADER_BYTES: usize = 16;
/// The kernel fills at most 32 KiB at a time.
const DATAGRAM_BYTES_MAX: usize = 64 * 1024;

/// Flags of a request that makes something new.
pub(super) const CREATE: i32 = libc::NLM_F_CREATE | libc::NLM_F_EXCL;

pub(crate) struct Netlink {
    socket: Socket,
    /// The number of the last request. The lock is held until its answer is read.
    sequence: Mutex<u32>,
}

impl Netlink {
    pub(crate) fn open(protocol: i32) -> io::Result<Netlink> {
        let socket = Socket::new(
            Domain::from(libc::AF_NETLINK),
            Type::RAW,
            Some(protocol.into()),
        )?;
        Ok(Netlink {
            socket,
            sequence: Mutex::new(0),
        })
    }

    pub(super) fn change(&self, kind: u16, flags: i32, body: &[u8]) -> io::Result<()> {
        self.ask(kind, flags | libc::NLM_F_ACK, body, &mut |_answer| {})
    }

    pub(super) fn dump(
        &self,
        kind: u16,
        body: &[u8],
        mut each: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        self.ask(kind, libc::NLM_F_DUMP, body, &mut each)
    }

    fn ask(
        &self,
        kind: u16,
        flags: i32,
        body: &[u8],
        each: &mut dyn FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut sequence = self.sequence.lock();
        *sequence = sequence.wrapping_add(1);
        let length = ((HEADER_BYTES + body.len()) as u32).to_ne_bytes();
        let flags = ((flags | libc::NLM_F_REQUEST) as u16).to_ne_bytes();
        let number = sequence.to_ne_bytes();
        self.socket.send(
            &[
                &length[..],
                &kind.to_ne_bytes(),
                &flags,
                &number,
                &[0; 4],
                body,
            ]
            .concat(),
        )?;
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let size = (&self.socket).read(&mut buffer)?;
            let mut rest = &buffer[..size];
            while !rest.is_empty() {
                let answer = Answer::take(&mut rest).ok_or(io::ErrorKind::InvalidData)?;
                match answer.kind.into() {
                    _ if answer.sequence != *sequence => {}
                    libc::NLMSG_ERROR | libc::NLMSG_DONE => return answer.status(),
                    _ => each(answer.body),
                }
            }
        }
    }
}

struct Answer<'a> {
    kind: u16,
    sequence: u32,
    body: &'a [u8],
}

impl<'a> Answer<'a> {
    fn take(rest: &mut &'a [u8]) -> Option<Answer<'a>> {
        let length = u32_at(rest, 0)? as usize;
        let answer = Answer {
            kind: u16_at(rest, 4)?,
            sequence: u32_at(rest, 8)?,
            body: rest.get(HEADER_BYTES..length)?,
        };
        *rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(answer)
    }

    fn status(&self) -> io::Result<()> {
        match bytes_at(self.body, 0).map_or(0, i32::from_ne_bytes) {
            0.. => Ok(()),
            negated => Err(io::Error::from_raw_os_error(-negated)),
        }
    }
}

pub(super) fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = (4 + value.len()) as u16;
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// The value of an attribute. A longer path leads into nested attributes.
pub(super) fn find<'a>(attributes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(attributes, |mut rest, wanted| {
        loop {
            let length = usize::from(u16_at(rest, 0)?);
            let value = rest.get(4..length)?;
            if u16_at(rest, 2)? & libc::NLA_TYPE_MASK as u16 == *wanted {
                return Some(value);
            }
            rest = rest.get(length.next_multiple_of(4)..)?;
        }
    })
}

pub(super) fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

pub(super) fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    bytes_at(bytes, offset).map(u16::from_ne_bytes)
}

pub(super) fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    bytes_at(bytes, offset).map(u32::from_ne_bytes)
}
