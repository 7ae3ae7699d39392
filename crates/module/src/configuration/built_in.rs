//! The resources that need no checker, because they show what the daemon knows. Nobody can set them.

use super::{Heart, Mode, ResourceName};

/// A resource that modules of every kind have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnFact {
    /// The module plays a role on this server.
    State,
    /// The rules act.
    Checkers,
    /// The module may start at boot.
    Boot,
    /// The traffic between servers is encrypted.
    Encryption,
}

/// A resource that only a mirror has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorFact {
    /// The other server is heard on the LAN with this number; `None`: on any.
    Heartbeat(Option<usize>),
    /// This copy has every acknowledged write.
    UpToDate,
    /// Both copies have.
    Synced,
    /// This copy has failed.
    Degraded,
    /// This copy cannot be brought up to date.
    ResyncFailed,
    /// The other server leads, or is a secondary in sync.
    RemoteState,
    /// The secondary takes over by itself.
    Failover,
}

/// The built-in resources of one module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltIn {
    /// Those of every module.
    pub own: Vec<(ResourceName, OwnFact)>,
    /// Those of a mirror.
    pub of_mirror: Vec<(ResourceName, MirrorFact)>,
}

impl BuiltIn {
    /// Their classes, which no checker shares.
    pub const CLASSES: [&str; 4] = ["heartbeat", "rfs", "state", "usersetting"];

    /// Those of a module of this kind, with these LANs.
    #[must_use]
    pub fn of(mode: Mode, heart: &Heart) -> BuiltIn {
        BuiltIn {
            own: vec![
                (name("state", "local"), OwnFact::State),
                (name("usersetting", "checker"), OwnFact::Checkers),
                (name("usersetting", "errd"), OwnFact::Checkers),
                (name("usersetting", "boot"), OwnFact::Boot),
                (name("usersetting", "encryption"), OwnFact::Encryption),
            ],
            of_mirror: match mode {
                Mode::Mirror => of_mirror(heart),
                Mode::Farm | Mode::Light => Vec::new(),
            },
        }
    }

    /// The names of all.
    pub fn names(&self) -> impl Iterator<Item = &ResourceName> {
        let own = self.own.iter().map(|(name, _)| name);
        own.chain(self.of_mirror.iter().map(|(name, _)| name))
    }
}

fn of_mirror(heart: &Heart) -> Vec<(ResourceName, MirrorFact)> {
    let mut all = vec![
        (name("rfs", "uptodate"), MirrorFact::UpToDate),
        (name("rfs", "synced"), MirrorFact::Synced),
        (name("rfs", "degraded"), MirrorFact::Degraded),
        (name("rfs", "reintegre_failed"), MirrorFact::ResyncFailed),
        (name("state", "remote"), MirrorFact::RemoteState),
        (name("usersetting", "failover"), MirrorFact::Failover),
    ];
    for (lan, heartbeat) in heart.heartbeats.iter().enumerate() {
        all.push((
            name("heartbeat", &heartbeat.ident),
            MirrorFact::Heartbeat(Some(lan)),
        ));
    }
    if heart.heartbeats.is_empty() {
        all.push((name("heartbeat", "default"), MirrorFact::Heartbeat(None)));
    }
    all
}

fn name(class: &str, id: &str) -> ResourceName {
    let (class, id) = (class.to_owned(), id.to_owned());
    ResourceName { class, id }
}
