//! The words of SafeKit 8.2, by the element that they belong to.

/// What becomes of a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    /// It does what it does in SafeKit.
    Works,
    /// What it asks for happens anyway, for this reason.
    Always(&'static str),
    /// It is accepted and has no effect. The reader says why.
    Notice,
    /// The reader says why, and what to do instead.
    Refused,
}

use Answer::{Always, Notice, Works};

/// A word with a sample of its value. An element has no attribute.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    /// The element below `<safe>`, with those around it.
    pub(super) path: &'static str,
    pub(super) attribute: &'static str,
    pub(super) value: &'static str,
    pub(super) answer: Answer,
}

/// The name of an attribute, a sample of its value, and its answer.
type Attribute = (&'static str, &'static str, Answer);

/// Attributes that only Sidekick has.
pub(super) const OWN: &[(&str, &str)] = &[
    ("service", "exclusive"),
    ("service", "drillat"),
    ("service", "retry"),
    ("service/user", "starttimeout"),
    ("service/rfs", "verifyat"),
    ("service/rfs", "cache"),
    ("service/check/custom", "timeout"),
    ("service/check/tcp", "protocol"),
    ("service/check/tcp", "optional"),
];

pub(super) fn rows() -> impl Iterator<Item = Row> {
    TABLE.iter().flat_map(|(path, answer, attributes)| {
        let element = Row {
            path,
            attribute: "",
            value: "",
            answer: *answer,
        };
        let attributes = attributes.iter().map(|(attribute, value, answer)| Row {
            path,
            attribute,
            value,
            answer: *answer,
        });
        std::iter::once(element).chain(attributes)
    })
}

const EVERY_LAN: &str = "heartbeats use every LAN of the cluster";
const READ_ONLY: &str = "the directory is always read-only on the secondary";
const IN_ALL_STATES: &str = "it is checked in all states";

const TABLE: &[(&str, Answer, &[Attribute])] = &[
    (
        "macro",
        Works,
        &[("name", "B", Works), ("value", "2", Works)],
    ),
    (
        "service",
        Works,
        &[
            (
                "mode",
                "mirror",
                Always("one primary, one secondary, replicated directories"),
            ),
            ("mode", "farm", Works),
            ("mode", "light", Works),
            ("boot", "on", Works),
            ("boot_delay", "30s", Works),
            ("failover", "off", Works),
            ("defaultprim", "s1", Works),
            ("defaultprim", "lastprim", Works),
            ("maxloop", "5", Works),
            ("loop_interval", "1h", Works),
            ("automatic_reboot", "on", Works),
        ],
    ),
    (
        "service/heart",
        Works,
        &[
            ("port", "4900", Notice),
            ("pulse", "100ms", Works),
            ("timeout", "1s", Works),
            ("permanent_arp", "on", Works),
        ],
    ),
    (
        "service/heart/heartbeat",
        Works,
        &[
            ("name", "private", Always(EVERY_LAN)),
            ("ident", "flow", Works),
            ("pulse", "100ms", Works),
            ("timeout", "1s", Works),
        ],
    ),
    (
        "service/farm",
        Works,
        &[
            ("port", "4900", Notice),
            ("pulse", "100ms", Works),
            ("mlost_count", "20", Notice),
            ("slost_count", "10", Works),
        ],
    ),
    (
        "service/farm/lan",
        Works,
        &[("name", "default", Always(EVERY_LAN))],
    ),
    (
        "service/vip",
        Works,
        &[("tcpreset", "off", Works), ("scriptcontrol", "on", Works)],
    ),
    ("service/vip/interface_list", Works, &[]),
    (
        "service/vip/interface_list/interface",
        Works,
        &[
            ("check", "off", Works),
            ("arpreroute", "off", Works),
            ("arpinterval", "30s", Works),
            ("arpelapse", "600s", Works),
            ("name", "eth0", Works),
        ],
    ),
    (
        "service/vip/interface_list/interface/real_interface",
        Works,
        &[],
    ),
    (
        "service/vip/interface_list/interface/real_interface/virtual_addr",
        Works,
        &[
            ("addr", "10.0.0.10", Works),
            ("where", "one_side", Works),
            ("check", "off", Works),
            ("connections", "on", Works),
            ("netmask", "255.255.255.0", Works),
        ],
    ),
    (
        "service/vip/interface_list/interface/virtual_interface",
        Works,
        &[
            ("type", "vmac_invisible", Works),
            ("addr", "5A:FE:0A:00:00:09", Works),
        ],
    ),
    (
        "service/vip/interface_list/interface/virtual_interface/virtual_addr",
        Works,
        &[
            ("addr", "10.0.0.10", Works),
            (
                "where",
                "alias",
                Always("every server has the address in addition to its own"),
            ),
            ("check", "off", Works),
            ("connections", "on", Works),
            ("netmask", "255.255.255.0", Works),
        ],
    ),
    ("service/vip/loadbalancing_list", Works, &[]),
    (
        "service/vip/loadbalancing_list/group",
        Works,
        &[("name", "FarmProto", Works)],
    ),
    ("service/vip/loadbalancing_list/group/cluster", Works, &[]),
    (
        "service/vip/loadbalancing_list/group/cluster/host",
        Works,
        &[("name", "node1", Works), ("power", "2", Works)],
    ),
    (
        "service/vip/loadbalancing_list/group/rule",
        Works,
        &[
            ("virtual_addr", "10.0.0.9", Works),
            ("port", "80", Works),
            ("proto", "tcp", Works),
            ("filter", "on_addr", Works),
        ],
    ),
    (
        "service/rfs",
        Works,
        &[
            ("async", "second", Works),
            (
                "acl",
                "on",
                Always("access control lists are always replicated"),
            ),
            ("mountover", "off", Notice),
            ("mountoversuffix", "_real", Notice),
            ("packetsize", "8388608", Notice),
            ("reipacketsize", "8388608", Works),
            ("ruzone_blocksize", "8388608", Works),
            ("nbrei", "6", Works),
            ("nbremconn", "4", Notice),
            ("locktimeout", "200s", Works),
            ("sendtimeout", "30s", Works),
            ("reitimeout", "150s", Works),
            ("reicommit", "1", Works),
            ("reidetail", "on", Works),
            ("reiallowedbw", "1000", Works),
            ("namespacepolicy", "0", Works),
            ("checktime", "220000ms", Works),
            ("checkintv", "120s", Works),
            ("scripts", "on", Works),
            ("syncdelta", "60m", Notice),
            ("syncat", "0 1 * * *", Works),
            ("iotimeout", "300s", Notice),
            ("roflags", "1", Notice),
            ("allocthreshold", "10", Notice),
            ("nfsbox_options", "a", Notice),
        ],
    ),
    (
        "service/rfs/replicated",
        Works,
        &[
            ("dir", "/srv/b", Works),
            ("mode", "read_only", Always(READ_ONLY)),
        ],
    ),
    (
        "service/rfs/replicated/tocheck",
        Works,
        &[("path", "a", Works)],
    ),
    (
        "service/rfs/replicated/notreplicated",
        Works,
        &[("path", "a", Works), ("regexpath", "a", Works)],
    ),
    ("service/rfs/flow", Works, &[("name", "private", Works)]),
    (
        "service/user",
        Works,
        &[
            ("nicestoptimeout", "60s", Works),
            ("forcestoptimeout", "60s", Works),
            ("logging", "none", Works),
            ("userlogsize", "1024", Works),
        ],
    ),
    (
        "service/user/var",
        Works,
        &[("name", "B", Works), ("value", "2", Works)],
    ),
    ("service/systemd", Works, &[("stoptimeout", "60s", Works)]),
    (
        "service/systemd/unit",
        Works,
        &[("name", "shop.service", Works), ("check", "off", Works)],
    ),
    (
        "service/guest",
        Works,
        &[
            ("name", "erp", Works),
            ("move", "save", Works),
            ("movetimeout", "300s", Works),
            ("stoptimeout", "60s", Works),
        ],
    ),
    (
        "service/compose",
        Works,
        &[
            ("engine", "podman", Works),
            ("projects", "shop", Works),
            ("dir", "/srv/other", Works),
        ],
    ),
    ("service/system", Works, &[("interface", "ens3", Works)]),
    ("service/match", Works, &[("follow", "on", Works)]),
    ("service/match/logins", Works, &[]),
    (
        "service/match/content",
        Works,
        &[("path", "/var/www", Works)],
    ),
    ("service/match/file", Works, &[("path", "/etc/shop", Works)]),
    (
        "service/match/ignore",
        Works,
        &[("path", "/etc/shop/local.conf", Works)],
    ),
    (
        "service/match/require",
        Works,
        &[("path", "/opt/shop", Works)],
    ),
    ("service/match/account", Works, &[("name", "shop", Works)]),
    (
        "service/match/package",
        Works,
        &[("name", "redis-server", Works)],
    ),
    ("service/vhost", Works, &[]),
    (
        "service/vhost/virtualhostname",
        Works,
        &[
            ("name", "db", Works),
            ("envfile", "vhostenv", Works),
            ("when", "both", Works),
            ("units", "on", Works),
        ],
    ),
    ("service/errd", Works, &[("polltimer", "10s", Works)]),
    (
        "service/errd/proc",
        Works,
        &[
            ("name", "postgres", Works),
            ("service", "yes", Works),
            ("nameregex", "^pg", Works),
            ("argregex", "-D /srv", Works),
            ("class", "both", Works),
            ("class", "database", Works),
            ("action", "restart", Works),
            ("atleast", "2", Works),
            ("atmax", "9", Works),
            ("start_after", "3", Works),
            ("restart_services", "a, b", Works),
        ],
    ),
    ("service/check", Works, &[]),
    (
        "service/check/tcp",
        Works,
        &[
            ("ident", "web", Works),
            ("when", "both", Works),
            ("action", "stopstart", Works),
        ],
    ),
    (
        "service/check/tcp/to",
        Works,
        &[
            ("addr", "10.0.0.7", Works),
            ("port", "80", Works),
            ("interval", "20s", Works),
            ("timeout", "2s", Works),
        ],
    ),
    (
        "service/check/ping",
        Works,
        &[
            ("ident", "router", Works),
            ("when", "both", Works),
            ("action", "noaction", Works),
        ],
    ),
    (
        "service/check/ping/to",
        Works,
        &[
            ("addr", "10.0.0.7", Works),
            ("interval", "20s", Works),
            ("timeout", "2s", Works),
        ],
    ),
    (
        "service/check/intf",
        Works,
        &[
            ("ident", "lan", Works),
            ("when", "pre", Always(IN_ALL_STATES)),
        ],
    ),
    (
        "service/check/intf/to",
        Works,
        &[("local_addr", "10.0.0.7", Works)],
    ),
    (
        "service/check/ip",
        Works,
        &[("ident", "web", Works), ("when", "both", Works)],
    ),
    (
        "service/check/ip/to",
        Works,
        &[("addr", "10.0.0.7", Works), ("interval", "20s", Works)],
    ),
    (
        "service/check/test",
        Works,
        &[
            ("with", "http://10.0.0.9/login", Works),
            ("expect", "Welcome", Works),
            ("interval", "60s", Works),
            ("timeout", "30s", Works),
        ],
    ),
    (
        "service/check/custom",
        Works,
        &[
            ("ident", "licence", Works),
            ("when", "both", Works),
            ("exec", "look", Works),
            ("arg", "a b", Works),
            ("action", "restart", Works),
        ],
    ),
    (
        "service/check/module",
        Works,
        &[("name", "web", Works), ("ident", "web", Works)],
    ),
    (
        "service/check/module/to",
        Works,
        &[
            ("addr", "10.0.0.7", Works),
            ("port", "9011", Works),
            ("interval", "20s", Works),
            ("timeout", "2s", Works),
            ("secure", "on", Works),
        ],
    ),
    (
        "service/check/splitbrain",
        Works,
        &[
            ("ident", "router", Works),
            ("exec", "ping", Always("it is the only method")),
            ("arg", "10.0.0.7", Works),
            ("when", "pre", Always(IN_ALL_STATES)),
        ],
    ),
    (
        "service/failover",
        Works,
        &[
            ("extends", "no", Works),
            ("period", "1000ms", Works),
            ("handle_time", "20s", Works),
        ],
    ),
];
