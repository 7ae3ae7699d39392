//! The answers of `skcli console`.

use std::net::{IpAddr, SocketAddr};

use api::console::v1::{CertificateReply, LinkReply};
use serde_json::{Value, json};

/// The link at each address of the server; loopback only when it has no other.
fn links(reply: &LinkReply, port: u16) -> Vec<String> {
    let hosts = reply
        .hosts
        .iter()
        .filter_map(|host| host.parse::<IpAddr>().ok());
    let useful = hosts
        .enumerate()
        .filter(|(place, host)| *place == 0 || !host.is_loopback());
    useful
        .map(|(_, host)| {
            format!(
                "https://{}/#enter={}",
                SocketAddr::new(host, port),
                reply.secret
            )
        })
        .collect()
}

pub(crate) fn link(reply: &LinkReply, port: u16) -> String {
    format!(
        "Open this in a browser. It works once, for 15 minutes:\n\n    {}\n\nIf the browser warns about the certificate, compare its SHA-256 fingerprint:\n\n    {}\n\nIf the page does not load: systemctl status sidekick-console\n",
        links(reply, port).join("\n or "),
        reply.fingerprint
    )
}

pub(crate) fn link_json(reply: &LinkReply, port: u16) -> Value {
    let links = links(reply, port);
    json!({ "link": links.first(), "links": links, "fingerprint": reply.fingerprint })
}

pub(crate) fn certificate_json(is_dry_run: bool, reply: &CertificateReply) -> Value {
    json!({ "certificate": reply.certificate_pem, "fingerprint": reply.fingerprint, "dry_run": is_dry_run, "lines": reply.lines })
}
