//! Files that are made without a name (`O_TMPFILE`).
//!
//! Most of them never get one, so nothing of them is shipped until `linkat(2)`. The secondary then makes a file without a name too,
//! and has the content on its disk before it gives the name.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::fs::{CWD, Mode, OFlags, SeekFrom, fstat, openat, seek};

use crate::copy::proc_path::ProcPath;
use crate::fs::blocks::{BlockOf, BlockShipment};
use crate::fs::creator::set_umask;
use crate::fs::entries::give_to;
use crate::fs::inodes::Inode;
use crate::fs::listing::replicated_names;
use crate::fs::shipping::{Completion, Ticket};
use crate::fs::{Changed, Errno, Fs, HandleId, KernelAttributes, NewObject, attributes};
use crate::stream::change::{Change, FileId};

/// The content of one frame.
const BLOCK_BYTES: u32 = 256 << 10;

impl<C: Completion> Fs<C> {
    /// `open(2)` with `O_TMPFILE`; the name of `new` is not used. The reference to the file counts as one lookup.
    ///
    /// # Errors
    /// As the system call.
    pub fn create_unnamed(
        &self,
        new: NewObject<'_>,
        flags: u32,
    ) -> Result<Changed<(KernelAttributes, HandleId)>, Errno> {
        self.admit_growth(0)?;
        let (parent, descriptors) = (self.inode(new.parent)?, self.inodes.descriptors());
        self.permit_change(&parent, true)?;
        let seat = descriptors.seat()?;
        set_umask(new.umask)?;
        let make = || open_unnamed(&*parent.fd()?, new.permissions());
        let fd = self.on_disk("create", || descriptors.with_room(make))?;
        let stat = give_to(&parent, &fd, fstat(&fd)?, new.mode, new.caller)?;
        self.note_creator(new.caller);
        let inode = self.inodes.acquire(fd, &stat);
        let file = self
            .reopen(&inode, flags)
            .inspect_err(|_| self.release_node(inode.node, 1))?;
        let handle = self.add_handle(inode, file, flags, seat);
        Ok(Changed::new(
            Ticket::NotShipped,
            (self.attributes_of(stat), handle),
        ))
    }

    /// Ships a file that is about to get its first name, if the secondary will hear of that name. With no lock held.
    pub(super) fn ship_unnamed(
        &self,
        inode: &Arc<Inode>,
        parent: &Inode,
        name: &[u8],
    ) -> Result<(), Errno> {
        let open = self.open_for_resync(inode)?;
        let Some((session, file)) = self.bind_unnamed(inode, parent, name)? else {
            return Ok(());
        };
        let first = BlockOf {
            inode,
            file,
            open: &open,
            offset: 0,
            length: BLOCK_BYTES,
        };
        self.ship_whole(session, first)
            .inspect_err(|_| self.abandon(session, "a file cannot be read"))?;
        self.ship_times(inode);
        // The application may have synced the file before.
        self.ship_sync(inode, false);
        Ok(())
    }

    fn bind_unnamed(
        &self,
        inode: &Inode,
        parent: &Inode,
        name: &[u8],
    ) -> Result<Option<(u64, FileId)>, Errno> {
        let _changing = self.changing()?;
        let _namespace = self.lock_namespace();
        let place = self.place_of_name(parent, name, false)?;
        let Some(place) = place.filter(|place| {
            self.role().shipping.session() == place.session && !self.is_bound(inode)
        }) else {
            return Ok(None);
        };
        let _order = inode.order.lock();
        let (parent, file, attributes) = (
            place.directory,
            self.next_file_id(),
            attributes::on_wire(&inode.stat()?),
        );
        self.role().shipping.ship(
            place.session,
            &Change::CreateUnnamed {
                parent,
                file,
                attributes,
            },
        );
        inode.binding.bind(place.session, file, 0);
        Ok(Some((place.session, file)))
    }

    /// Ships the content without its holes, then the extended attributes, because a write removes capabilities.
    fn ship_whole(&self, session: u64, mut block: BlockOf<'_>) -> Result<(), Errno> {
        let (size, mut buffer) = (block.inode.stat()?.st_size as u64, Vec::new());
        while block.offset < size {
            block.offset = match seek(block.open, SeekFrom::Data(block.offset)) {
                Err(Errno::NXIO) => break,
                found => found?,
            };
            self.role().shipping.reserve(block.length as usize);
            if self.ship_content(session, block, &mut buffer)? == BlockShipment::SessionOver {
                break;
            }
            self.role().shipping.flush();
            block.offset += u64::from(block.length);
        }
        let _order = block.inode.order.lock();
        self.ship_xattr_values(
            block.inode,
            block.file,
            session,
            &replicated_names(block.inode)?,
        )
        .map(drop)
    }
}

/// Makes a file without a name, and returns an `O_PATH` descriptor of it.
pub(crate) fn open_unnamed(directory: &OwnedFd, mode: Mode) -> Result<OwnedFd, Errno> {
    let file = openat(
        directory,
        c".",
        OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC,
        mode,
    )?;
    openat(
        CWD,
        ProcPath::of(&file).as_c_str(),
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
    )
}
