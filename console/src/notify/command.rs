//! A message on the standard input of a program that root has put into `notify.d`. No shell reads any part of the message.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use api::console::v1::Channel;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::pipe::Receiver;
use tokio::process::Command;

use super::words::Letter;

const DIRECTORY: &str = "etc/sidekick/notify.d";
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Further output is read and dropped.
const OUTPUT_BYTES_MAX: usize = 4096;
/// A process that the program has left behind may keep the pipe open, so its end is not awaited for longer.
const LAST_OUTPUT: Duration = Duration::from_secs(1);

pub(super) fn program(channel: &Channel, root: &Path) -> anyhow::Result<PathBuf> {
    let directory = std::path::absolute(root.join(DIRECTORY))?;
    let name = &channel.to;
    let is_plain = name
        .chars()
        .all(|sign| sign.is_ascii_alphanumeric() || "._-".contains(sign));
    ensure!(
        is_plain && (1..=255).contains(&name.len()) && !name.starts_with('.'),
        "to must be the name of a file in {}",
        directory.display()
    );
    let path = directory.join(name);
    let is_program = path
        .metadata()
        .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    ensure!(
        is_program,
        "{} is not an executable file; install it on every server, with mode 755",
        path.display()
    );
    Ok(path)
}

/// Ends a program that has run out of time, and what it has started.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _already_gone = kill_process_group(leader, Signal::KILL);
        }
    }
}

pub(super) async fn run(channel: &Channel, letter: &Letter, root: &Path) -> anyhow::Result<String> {
    let path = program(channel, root)?;
    let (reader, writer) = std::io::pipe()?;
    let mut reader = Receiver::from_owned_fd(reader.into())?;
    let mut child = Command::new(&path)
        .env_clear()
        .envs(environment(channel, letter))
        .current_dir("/")
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .spawn()
        .with_context(|| format!("start {}", path.display()))?;
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let mut input = child.stdin.take().context("open the standard input")?;
    let mut output = Vec::new();
    let talk = async {
        let feed = async move { input.write_all(letter.json.as_bytes()).await };
        let _need_not_be_read = tokio::join!(feed, read(&mut reader, &mut output));
        std::future::pending().await
    };
    let status = tokio::select! {
        status = child.wait() => status?,
        never = talk => never,
    };
    group.0 = None;
    let _kept_open = tokio::time::timeout(LAST_OUTPUT, read(&mut reader, &mut output)).await;
    let answer = format!("{status} {}", String::from_utf8_lossy(&output));
    ensure!(status.success(), answer);
    Ok(answer)
}

fn environment<'a>(channel: &'a Channel, letter: &'a Letter) -> [(&'static str, &'a str); 10] {
    [
        ("PATH", PATH),
        ("LANG", "C.UTF-8"),
        ("SIDEKICK_CHANNEL", &channel.name),
        ("SIDEKICK_CLUSTER", &letter.cluster),
        ("SIDEKICK_ID", &letter.id),
        ("SIDEKICK_THREAD", &letter.thread),
        ("SIDEKICK_OCCASION", letter.occasion.word()),
        ("SIDEKICK_WEIGHT", letter.weight.word()),
        ("SIDEKICK_MODULES", &letter.modules),
        ("SIDEKICK_SUBJECT", &letter.subject),
    ]
}

async fn read(pipe: &mut Receiver, output: &mut Vec<u8>) {
    let mut piece = vec![0; OUTPUT_BYTES_MAX];
    while let Ok(count @ 1..) = pipe.read(&mut piece).await {
        output.extend_from_slice(&piece[..count]);
        output.truncate(OUTPUT_BYTES_MAX);
    }
}
