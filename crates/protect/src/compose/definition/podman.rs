//! Podman describes a container in the terms of the Docker API, but omits some settings and refuses others when they are sent back. These
//! functions correct that description from Podman's other sources. Pure.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::compose::container::{fields, items, text};

/// `native` is the output of `podman inspect`, and `spec` that of `podman generate spec`.
pub(super) fn correct(description: &mut Value, native: &Value, spec: &Value) {
    let host = &mut description["HostConfig"];
    // Podman reports one limit in both forms, but accepts only one.
    if host["NanoCpus"].as_u64().is_some_and(|it| it > 0) {
        (host["CpuPeriod"], host["CpuQuota"]) = (0.into(), 0.into());
    }
    host["Devices"] = items(&spec["host_device_list"])
        .map(|it| {
            let mut parts = text(&it["path"]).split(':');
            let source = parts.next().unwrap_or_default();
            json!({
                "PathOnHost": source,
                "PathInContainer": parts.next().filter(|it| !it.is_empty()).unwrap_or(source),
                "CgroupPermissions": parts.next().unwrap_or("rwm"),
            })
        })
        .collect();
    let log = &native["HostConfig"]["LogConfig"];
    host["LogConfig"]["Config"] = [("max-size", text(&log["Size"])), ("tag", text(&log["Tag"]))]
        .into_iter()
        .filter(|it| !["", "0B", "-1B"].contains(&it.1))
        .collect();
    for (name, options) in fields(&spec["Networks"]) {
        let address = |is_v6| {
            items(&options["static_ips"])
                .map(text)
                .find(|it| it.contains(':') == is_v6)
        };
        let endpoint = &mut description["NetworkSettings"]["Networks"][name];
        endpoint["IPAMConfig"] =
            json!({ "IPv4Address": address(false), "IPv6Address": address(true) });
        endpoint["DesiredMacAddress"] = options["static_mac"].clone();
    }
}

/// Adds what only the configuration of the OCI runtime shows.
pub(super) fn add_runtime_settings(host: &mut Value, runtime: &Value) {
    host["Sysctls"] = runtime["linux"]["sysctl"].clone();
    // A user other than root gets only the added capabilities, and Podman does not report those that are also its defaults.
    if host["Privileged"] != true {
        let added = items(&host["CapAdd"])
            .chain(items(&runtime["process"]["capabilities"]["ambient"]))
            .map(|it| text(it).trim_start_matches("CAP_").to_owned());
        host["CapAdd"] = BTreeSet::from_iter(added).into_iter().collect();
    }
}
