//! The daemon's side of the crate `watcher`, which runs in one child process for all applications.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;
use watcher::{Activity, Query};

const DEADLINE: Duration = Duration::from_secs(3);

static PROCESS: Mutex<Option<Process>> = Mutex::const_new(None);

struct Process {
    _child: Child,
    queries: ChildStdin,
    responses: Lines<BufReader<ChildStdout>>,
}

/// Starts the process unless it runs. One that hangs in a disk is not replaced, because its successor would hang too.
pub async fn activity(query: Query) -> io::Result<Activity> {
    let asked = async {
        let mut slot = PROCESS.lock().await;
        // The exchange outlives the deadline, so that the next query does not get its response.
        let exchange = tokio::spawn(async move {
            let mut process = slot.take().map_or_else(Process::start, Ok)?;
            let activity = process.ask(&query).await?;
            *slot = Some(process);
            Ok(activity)
        });
        exchange.await?
    };
    tokio::time::timeout(DEADLINE, asked).await?
}

/// Starts to watch before anybody asks. A failure recurs with the first query.
pub async fn start() {
    drop(activity(Query::default()).await);
}

impl Process {
    fn start() -> io::Result<Process> {
        let mut child = Command::new("/proc/self/exe")
            .arg0("sknode")
            .arg("--watch")
            .current_dir("/")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (queries, responses) = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Process {
            _child: child,
            queries,
            responses: BufReader::new(responses).lines(),
        })
    }

    async fn ask(&mut self, query: &Query) -> io::Result<Activity> {
        self.queries
            .write_all((serde_json::to_string(query)? + "\n").as_bytes())
            .await?;
        let response = self
            .responses
            .next_line()
            .await?
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_str(&response)?)
    }
}
