//! The verbs of `skcli console`.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use api::console::v1::{CertificateRequest, ChangesRequest, LinkRequest};
use api::v1::ChangeReply;

use crate::args::console::{Certificate, ConsoleVerb, Open, Set};
use crate::author::author;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;
use crate::output::Output;
use crate::render::{console, json, module as text};

const PEM_BYTES_MAX: u64 = 64 * 1024;

pub(crate) async fn run(
    verb: &ConsoleVerb,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    match verb {
        ConsoleVerb::Open(args) => open(args, daemon, output).await,
        ConsoleVerb::Certificate(args) => certificate(args, daemon, output).await,
        ConsoleVerb::Set(args) => set(args, daemon, output).await,
    }
}

async fn open(args: &Open, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = LinkRequest {
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(0, daemon.access().await?.open_link(request)).await?;
    if args.dry_run {
        return output.planned(&reply.plan);
    }
    output.answer(
        || console::link_json(&reply, args.port),
        || console::link(&reply, args.port),
    )
}

async fn certificate(
    args: &Certificate,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let request = CertificateRequest {
        certificate_pem: args.chain.as_deref().map_or(Ok(String::new()), read_pem)?,
        key_pem: args.key.as_deref().map_or(Ok(String::new()), read_pem)?,
        reset: args.reset,
        sets_names: !args.names.is_empty(),
        names: args.names.clone(),
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(0, daemon.access().await?.certificate(request)).await?;
    output.answer(
        || console::certificate_json(args.dry_run, &reply),
        || match reply.lines.as_slice() {
            [] => reply.certificate_pem.clone(),
            lines => text::change(args.dry_run, &ChangeReply::new(lines.to_vec(), 0)),
        },
    )
}

async fn set(args: &Set, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    let request = ChangesRequest {
        off: args.changes == "off",
        dry_run: args.dry_run,
        author: author(),
    };
    let reply = answer(0, daemon.access().await?.set_changes(request)).await?;
    output.answer(
        || json::lines(args.dry_run, &reply),
        || text::change(args.dry_run, &reply),
    )
}

fn read_pem(path: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(PEM_BYTES_MAX).read_to_end(&mut bytes));
    let length = read.map_err(Failure::io("read", path))?;
    let text = String::from_utf8_lossy(&bytes).replace('\r', "");
    if length as u64 == PEM_BYTES_MAX || !text.contains("-----BEGIN ") {
        return Err(Failure::usage(
            format!(
                "{} is not PEM: ASCII text with a line -----BEGIN, of less than 64 KiB",
                path.display()
            ),
            "openssl x509 -inform der -in FILE    or    openssl pkcs12 -nodes -in FILE",
        ));
    }
    Ok(text)
}
