//! The words of `<rfs>` that limit and steer replication. They may change while a module runs.

use super::Schedule;
use crate::configuration::Heart;
use crate::configuration::reading::Reading;
use crate::error::ConfigError;
use crate::xml::Element;
use serde::Serialize;
use std::time::Duration;

pub(super) const ATTRIBUTES: [&str; 13] = [
    "cache",
    "reipacketsize",
    "ruzone_blocksize",
    "reicommit",
    "namespacepolicy",
    "nbrei",
    "locktimeout",
    "sendtimeout",
    "reitimeout",
    "reidetail",
    "reiallowedbw",
    "syncat",
    "verifyat",
];

/// Fewest threads of `nbrei`: one must go on while another syncs.
const THREADS_MIN: u64 = 2;
/// Most threads of `nbrei`.
const THREADS_MAX: u64 = 16;
/// The smallest block and zone.
const PAGE_BYTES: u64 = 4096;
/// No frame of the stream carries more.
const BLOCK_BYTES_MAX: u64 = 1 << 20;
/// The unit of `reicommit` without `reipacketsize`.
const SAFEKIT_PACKET_BYTES: u64 = 8 << 20;

const FLOW: &str = "<flow> applies by the position of the <heartbeat> with its name: replication prefers that address of each server, or else the first";

/// `None` leaves the choice to Sidekick.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct ReplicationTuning {
    /// `reiallowedbw`, in KiB per second.
    pub reintegration_kib_per_second: Option<u32>,
    /// `reidetail`: a reintegration logs each file that differs.
    pub logs_reintegrated_files: bool,
    /// `nbrei`: the threads with which the secondary compares and writes.
    pub threads: Option<usize>,
    /// `locktimeout`: the longest wait for the acknowledgement of a secondary that counts.
    pub lock_timeout: Option<Duration>,
    /// `sendtimeout`: the longest wait until the secondary takes what is sent.
    pub send_timeout: Option<Duration>,
    /// `reitimeout`: the longest wait for an acknowledgement in a reintegration.
    pub reintegration_timeout: Option<Duration>,
    /// `reipacketsize`: the bytes that a reintegration compares or sends at once.
    pub block_bytes: Option<u64>,
    /// `ruzone_blocksize`: the bytes that one fine mark of the journal stands for.
    pub zone_bytes: Option<u64>,
    /// `reicommit` times `reipacketsize`: the secondary syncs a file after so many bytes of a reintegration.
    pub bytes_between_syncs: Option<u64>,
    /// `namespacepolicy="0"`: a reintegration does not use the journals.
    pub compares_everything: bool,
    /// `verifyat`: when the copies are compared.
    pub verify_at: Option<Schedule>,
    /// `syncat`: the secondary is brought up to date at these times only.
    pub sync_at: Option<Schedule>,
    /// `cache="writeback"`: the kernel gathers writes.
    pub gathers_writes: bool,
    /// `cache="writebehind"`: changes that nobody has synced are queued for the secondary.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub queues_changes: bool,
    /// The name in the first `<flow>`.
    pub flow: Option<String>,
}

impl ReplicationTuning {
    pub(super) fn read(
        rfs: &Element,
        reading: &mut Reading,
    ) -> Result<ReplicationTuning, ConfigError> {
        let threads = read_number(rfs, reading, "nbrei")?;
        let packet_bytes = read_number(rfs, reading, "reipacketsize")?;
        let detail = reading.value(rfs, "reidetail")?;
        let cache = reading.value(rfs, "cache")?;
        let cache = cache
            .map(|value| value.word(&["writethrough", "writeback", "writebehind"]))
            .transpose()?;
        Ok(ReplicationTuning {
            gathers_writes: cache == Some("writeback"),
            queues_changes: cache == Some("writebehind"),
            reintegration_kib_per_second: read_bandwidth(rfs, reading)?,
            logs_reintegrated_files: detail.map_or(Ok(false), |value| value.on_off())?,
            threads: threads.map(|count| count.clamp(THREADS_MIN, THREADS_MAX) as usize),
            lock_timeout: read_timeout(rfs, reading, "locktimeout")?,
            send_timeout: read_timeout(rfs, reading, "sendtimeout")?,
            reintegration_timeout: read_timeout(rfs, reading, "reitimeout")?,
            block_bytes: packet_bytes.map(|bytes| bytes.clamp(PAGE_BYTES, BLOCK_BYTES_MAX)),
            zone_bytes: read_number(rfs, reading, "ruzone_blocksize")?
                .map(|bytes| bytes.max(PAGE_BYTES)),
            bytes_between_syncs: read_number(rfs, reading, "reicommit")?
                .map(|packets| packets * packet_bytes.unwrap_or(SAFEKIT_PACKET_BYTES))
                .filter(|bytes| *bytes > 0),
            compares_everything: read_number(rfs, reading, "namespacepolicy")? == Some(0),
            verify_at: Schedule::read(rfs, reading, "verifyat")?,
            sync_at: Schedule::read(rfs, reading, "syncat")?,
            flow: read_flow(rfs, reading)?,
        })
    }

    /// The LAN that replication prefers, from 0. The LANs of a cluster have no names, so the place of the `<heartbeat>` counts.
    pub fn lan(&self, heart: &Heart) -> usize {
        let beats = || heart.heartbeats.iter();
        let named = beats().position(|beat| Some(&beat.lan) == self.flow.as_ref());
        named
            .or_else(|| beats().position(|beat| beat.is_flow))
            .unwrap_or(0)
    }
}

fn read_number(
    rfs: &Element,
    reading: &mut Reading,
    name: &'static str,
) -> Result<Option<u64>, ConfigError> {
    let value = reading.value(rfs, name)?;
    value
        .map(|value| value.number(0..=u64::from(u32::MAX)))
        .transpose()
}

fn read_timeout(
    rfs: &Element,
    reading: &mut Reading,
    name: &'static str,
) -> Result<Option<Duration>, ConfigError> {
    let value = reading.value(rfs, name)?;
    value.map(|value| value.duration("s")).transpose()
}

/// A value that is no number gives a notice and no error, because installed packages may have one.
fn read_bandwidth(rfs: &Element, reading: &mut Reading) -> Result<Option<u32>, ConfigError> {
    let value = reading.value(rfs, "reiallowedbw")?;
    let Some(value) = value.filter(|value| !["", "unlimited"].contains(&value.text.as_str()))
    else {
        return Ok(None);
    };
    let number = value.text.parse::<u32>().ok();
    if number.is_none() {
        reading.without_effect(
            rfs,
            "reiallowedbw",
            "the bandwidth must be a whole number of KiB per second",
        );
    }
    Ok(number.filter(|number| *number > 0))
}

fn read_flow(rfs: &Element, reading: &mut Reading) -> Result<Option<String>, ConfigError> {
    let mut first = None;
    for flow in reading.all(rfs, "flow") {
        reading.attributes(flow, &["name"])?;
        reading.childless(flow)?;
        reading.notice(flow.at, FLOW);
        // Installed packages may use a macro here that they do not define.
        let name = reading.value(flow, "name").ok().flatten();
        first = first.or(name.map(|name| name.text));
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use crate::Configuration;

    #[test]
    fn regression_reicommit_counts_the_packets_of_safekit() {
        for (words, bytes) in [
            (r#"reicommit="0""#, None),
            (r#"reicommit="2""#, Some(16 << 20)),
            (r#"reicommit="3" reipacketsize="4194304""#, Some(12 << 20)),
        ] {
            let text = format!(
                r#"<safe><service mode="mirror"><rfs {words}><replicated dir="/srv/a"/></rfs></service></safe>"#
            );
            let (configuration, _) = Configuration::parse(&text).unwrap();
            let tuning = configuration.rfs.tuning;
            assert_eq!(tuning.bytes_between_syncs, bytes, "{words}");
        }
    }

    #[test]
    fn the_place_of_a_heartbeat_names_the_lan_of_replication() {
        for (ident, flow, lan) in [
            ("", "", 0),
            ("ident='flow'", "", 1),
            ("ident='flow'", "<flow name='c'/>", 2),
            ("", "<flow name='d'/>", 0),
        ] {
            let text = format!(
                "<safe><service mode='mirror'><heart><heartbeat name='a'/><heartbeat name='b' {ident}/><heartbeat name='c'/></heart>\
                 <rfs><replicated dir='/srv/a'/>{flow}</rfs></service></safe>"
            );
            let (read, _) = Configuration::parse(&text).unwrap();
            assert_eq!(read.rfs.tuning.lan(&read.heart), lan, "{ident} {flow}");
        }
    }
}
