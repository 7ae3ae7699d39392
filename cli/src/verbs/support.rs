//! `skcli support`. The code of the console makes the file: as a program that runs once, or behind `--host`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use serde_json::{Value, json};
use tonic::Code;
use tonic::body::Body;
use tower::ServiceExt as _;

use crate::args::remote::Support;
use crate::connection::DaemonClient;
use crate::failure::Failure;
use crate::output::Output;
use crate::remote::Console;
use crate::remote::contexts::write_private;

/// The console stops collecting after a minute.
const ANSWER_DEADLINE: Duration = Duration::from_secs(180);
const ANSWER_BYTES_MAX: usize = 32 << 20;

/// The archive, and what is missing in it.
type Made = (Vec<u8>, Vec<String>);

pub(crate) async fn run(
    args: &Support,
    root: &Path,
    daemon: &DaemonClient,
    output: &Output,
) -> Result<u8, Failure> {
    let path = args.file.clone().unwrap_or_else(|| {
        let now = chrono::Utc::now().format("%Y%m%d-%H%M%S");
        PathBuf::from(format!("sidekick-support-{now}.zip"))
    });
    if path.exists() {
        let what = format!("{} already exists, and was not changed", path.display());
        return Err(Failure::usage(what, "skcli support NEW_FILE"));
    }
    let (file, missing) = match daemon.console() {
        Some(console) => fetch(console, args.hide_names).await?,
        None => make(root, daemon.socket(), args.hide_names)?,
    };
    write_private(&path, &file).map_err(Failure::io("write", &path))?;
    let shown = path.display().to_string();
    let mut text = format!("done: {shown}; read its logs before you send it\n");
    for line in &missing {
        text.push_str(&format!("missing: {line}\n"));
    }
    output.answer(
        || json!({ "file": shown, "bytes": file.len(), "missing": missing }),
        || text,
    )
}

fn make(root: &Path, socket: &Path, hides_names: bool) -> Result<Made, Failure> {
    crate::connection::require_server()?;
    let beside = std::env::current_exe().map(|own| own.with_file_name("skconsole"));
    let program = beside.ok().filter(|path| path.exists());
    let program = program.unwrap_or_else(|| "skconsole".into());
    let mut command = Command::new(&program);
    command.arg("--root").arg(root).arg("--support").arg(socket);
    command.args(hides_names.then_some("--hide-names"));
    let ended = command.output().map_err(Failure::io("run", &program))?;
    let said = String::from_utf8_lossy(&ended.stderr);
    if !ended.status.success() {
        let next = "sudo skcli support    # on a server";
        return Err(not_made(Code::Internal, said.trim(), next));
    }
    let missing = said.lines().map(str::to_owned).collect();
    Ok((ended.stdout, missing))
}

async fn fetch(console: &Console, hides_names: bool) -> Result<Made, Failure> {
    let order = json!({ "hide_names": hides_names }).to_string();
    let made = ask(console, "POST", "/api/v1/support", order).await?;
    let made: Value = serde_json::from_slice(&made).map_err(|_| Failure::Broken)?;
    let link = made["download"].as_str().ok_or(Failure::Broken)?;
    let file = ask(console, "GET", link, String::new()).await?;
    let missing = serde_json::from_value(made["missing"].clone()).unwrap_or_default();
    Ok((file.to_vec(), missing))
}

/// One request of the REST API.
async fn ask(console: &Console, method: &str, path: &str, body: String) -> Result<Bytes, Failure> {
    let request = http::Request::builder()
        .method(method)
        .uri(path)
        .header("authorization", format!("Bearer {}", console.token))
        .header("content-type", "application/json")
        .body(Body::new(Full::new(Bytes::from(body))))
        .map_err(|_| Failure::Broken)?;
    let channel = console.connect().await?;
    let asking = async {
        let (head, body) = channel.oneshot(request).await.ok()?.into_parts();
        let bytes = Limited::new(body, ANSWER_BYTES_MAX).collect().await.ok()?;
        Some((head.status, bytes.to_bytes()))
    };
    let after = ANSWER_DEADLINE;
    let answer = tokio::time::timeout(after, asking).await;
    let (status, bytes) = answer
        .map_err(|_| Failure::Silent { after })?
        .ok_or(Failure::Broken)?;
    if status.is_success() {
        return Ok(bytes);
    }
    let problem: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let code = if status.is_client_error() {
        Code::FailedPrecondition
    } else {
        Code::Internal
    };
    let why = problem["detail"].as_str().unwrap_or(status.as_str());
    let next = problem["next"].as_str().unwrap_or_default();
    Err(not_made(code, why, next))
}

fn not_made(code: Code, why: &str, next: &str) -> Failure {
    let explained = Box::new(api::v1::Explained {
        what: "no support file was created".to_owned(),
        why: why.to_owned(),
        next_command: next.to_owned(),
        ..api::v1::Explained::default()
    });
    Failure::Refused { code, explained }
}
