//! How far the notifications have come: the content of the outbox, which the daemons replicate without reading it.

use std::collections::BTreeMap;
use std::io::{Cursor, Read, Write};

use anyhow::bail;
use api::console::v1::{Notifications, Overview, Trouble};
use serde::{Deserialize, Serialize};

use super::ledger::{Ledger, Scene};
use super::message::{Fact, digest};

/// The limit of the daemon.
pub(super) const PACKED_BYTES_MAX: usize = 256 << 10;
const UNPACKED_BYTES_MAX: usize = 4 << 20;
/// It is JSON in a zip archive, because the ledgers of the channels are much alike.
const ENTRY: &str = "progress.json";

/// What a console knows at one moment.
#[derive(Clone, Copy)]
pub(super) struct World<'a> {
    pub now: u64,
    /// The last picture, even if the daemon is silent.
    pub overview: &'a Overview,
    pub has_daemon: bool,
    pub settings: &'a Notifications,
}

impl<'a> World<'a> {
    fn scenes(self) -> impl Iterator<Item = Scene<'a>> {
        let World {
            now,
            overview,
            settings,
            ..
        } = self;
        settings.channels.iter().map(move |channel| Scene {
            now,
            overview,
            quiet: &settings.quiet,
            channel,
        })
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Progress {
    /// The id of the newest event that the ledgers have seen.
    pub event: Option<u64>,
    /// The modules of each quiet time that was in force then.
    quiet: Vec<Vec<String>>,
    /// By the names of their channels.
    pub ledgers: BTreeMap<String, Ledger>,
}

impl Progress {
    /// Gives each channel a ledger. True when channels or quiet times have changed: that must be saved, because a server that
    /// reads the events since the last save would judge them by other settings.
    pub(super) fn adapt(&mut self, world: World<'_>) -> bool {
        let Notifications { channels, quiet } = world.settings;
        let quiet = quiet.iter().filter(|quiet| world.now < quiet.until_unix_ms);
        let quiet: Vec<_> = quiet.map(|quiet| quiet.modules.clone()).collect();
        let mut has_changed = self.quiet != quiet || self.ledgers.len() != channels.len();
        self.quiet = quiet;
        self.ledgers
            .retain(|name, _| channels.iter().any(|channel| channel.name == *name));
        for channel in channels {
            let ledger = self.ledgers.entry(channel.name.clone()).or_default();
            let settings = digest(&hex::encode(prost::Message::encode_to_vec(channel)));
            if ledger.settings != settings {
                (ledger.settings, ledger.failure, has_changed) = (settings, None, true);
            }
        }
        has_changed
    }

    pub(super) fn observe(&mut self, world: World<'_>, troubles: &[Trouble], news: &[Fact]) {
        for scene in world.scenes() {
            if let Some(ledger) = self.ledgers.get_mut(&scene.channel.name) {
                ledger.observe(scene, troubles, news);
            }
        }
    }

    /// True when a queue has changed.
    pub(super) fn compose(&mut self, world: World<'_>) -> bool {
        let mut has_changed = false;
        for scene in world.scenes() {
            if let Some(ledger) = self.ledgers.get_mut(&scene.channel.name) {
                has_changed |= ledger.compose(scene);
            }
        }
        has_changed
    }

    /// Gives up as many details as it takes to fit.
    pub(super) fn pack(&mut self) -> anyhow::Result<Vec<u8>> {
        for facts_max in [usize::MAX, 128, 16, 2, 0] {
            self.ledgers
                .values_mut()
                .for_each(|ledger| ledger.shorten(facts_max));
            let json = serde_json::to_vec(self)?;
            if json.len() > UNPACKED_BYTES_MAX {
                continue;
            }
            let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
            archive.start_file(ENTRY, zip::write::SimpleFileOptions::default())?;
            archive.write_all(&json)?;
            let packed = archive.finish()?.into_inner();
            if packed.len() <= PACKED_BYTES_MAX {
                return Ok(packed);
            }
        }
        bail!("the queued messages need more than {PACKED_BYTES_MAX} bytes")
    }

    pub(super) fn unpack(packed: &[u8]) -> anyhow::Result<Progress> {
        if packed.is_empty() {
            return Ok(Progress::default());
        }
        let mut json = Vec::new();
        let mut archive = zip::ZipArchive::new(Cursor::new(packed))?;
        archive
            .by_name(ENTRY)?
            .take(UNPACKED_BYTES_MAX as u64)
            .read_to_end(&mut json)?;
        Ok(serde_json::from_slice(&json)?)
    }
}
