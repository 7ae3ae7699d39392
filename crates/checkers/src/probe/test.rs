//! `<test>`: the operator's URL or command. No result quotes it, because it may contain a secret.

use std::error::Error;
use std::io;
use std::process::Stdio;

use async_trait::async_trait;
use http_client::{Connection, Origin, Proxies};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::blocking::Place;
use crate::look::{Fault, Found, Look};

/// The longest response or output that is searched for the expected text.
const BYTES_MAX: usize = 4 << 20;
const MESSAGE_CHARACTERS_MAX: usize = 200;

pub(super) struct Test {
    test: module::Test,
    place: Place,
}

/// Kills what a command has started, also when its time is over.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

type Outcome = Result<Vec<u8>, Box<dyn Error + Send + Sync>>;

impl Test {
    pub(super) fn new(test: module::Test) -> Test {
        let place = Place::new();
        Test { test, place }
    }

    async fn request(&self, url: &str) -> Result<Outcome, Fault> {
        let unclear =
            |error: &dyn Error| Fault::Unclear(format!("the URL of the test is invalid: {error}"));
        let request = http::Request::get(url).body(Default::default());
        let request = request.map_err(|error| unclear(&error))?;
        let origin = Origin::of(request.uri()).map_err(|error| unclear(&error))?;
        let server = origin.clone();
        let prepare = move || {
            let trust = || http_client::trusting(http_client::system_roots());
            (server.look_up(), server.is_tls().then(trust))
        };
        let (addresses, trust) = self.place.run(prepare).await?;
        let exchange = async {
            let direct = Proxies::default();
            let connection = Connection::looked_up(&origin, &direct, &addresses?, trust).await?;
            let response = connection.send(request).await?;
            match response.status() {
                status if status.as_u16() >= 400 => {
                    Err(format!("{origin} returns {status}").into())
                }
                _ if self.test.expected.is_empty() => Ok(Vec::new()),
                status if status.is_redirection() => {
                    Err(format!("{origin} returns {status}, and a test follows no redirect").into())
                }
                _ => Ok(response.read(BYTES_MAX).await?.into_body().into()),
            }
        };
        Ok(exchange.await)
    }

    async fn run(&self) -> Outcome {
        let mut command = tokio::process::Command::from(
            program::Program::new("/bin/sh", &["-c", &self.test.with]).into_command(),
        );
        command.env(
            "PATH",
            "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        );
        command
            .env("HOME", "/root")
            .current_dir("/")
            .process_group(0);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let _group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
        let (output, messages) = (
            beginning(child.stdout.take()),
            beginning(child.stderr.take()),
        );
        let (output, messages, status) = tokio::try_join!(output, messages, child.wait())?;
        if status.success() {
            return Ok(output);
        }
        let messages = String::from_utf8_lossy(&messages);
        let last = messages.lines().rfind(|line| !line.trim().is_empty());
        let last = last.map(|line| String::from_iter(line.chars().take(MESSAGE_CHARACTERS_MAX)));
        Err(last.unwrap_or_else(|| status.to_string()).into())
    }
}

/// Reads `pipe` to its end, so that its writer does not wait.
async fn beginning(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        (&mut pipe)
            .take(BYTES_MAX as u64)
            .read_to_end(&mut bytes)
            .await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }
    Ok(bytes)
}

#[async_trait]
impl Look for Test {
    async fn look(&self) -> Found {
        let outcome = match self.test.url() {
            Some(url) => self.request(url).await?,
            None => self.run().await,
        };
        let expected = &self.test.expected;
        let why = match outcome {
            Ok(bytes) if String::from_utf8_lossy(&bytes).contains(expected) => {
                return Ok("it passes its test".to_owned());
            }
            Ok(_) => format!("the result lacks {expected:?}"),
            Err(error) => {
                let first: &dyn Error = &*error;
                let causes = std::iter::successors(Some(first), |error| (*error).source());
                Vec::from_iter(causes.map(ToString::to_string)).join(": ")
            }
        };
        Err(Fault::Down(format!("its test fails: {why}")))
    }

    fn silence(&self) -> Fault {
        Fault::Down("its test does not finish".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::look::once;

    async fn result(with: &str, expected: &str, timeout: Duration) -> String {
        let test = Test::new(module::Test {
            with: with.to_owned(),
            expected: expected.to_owned(),
        });
        match once(&test, timeout).await {
            Ok(said) | Err(Fault::Down(said)) => said,
            Err(other) => panic!("{other:?}"),
        }
    }

    const PATIENCE: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn a_command_passes_by_its_status_and_its_output() {
        for (command, expected, end) in [
            ("true", "", "passes its test"),
            (
                "echo Welcome; head -c 9000000 /dev/zero",
                "Welcome",
                "passes its test",
            ),
            ("echo Error", "Welcome", "lacks \"Welcome\""),
            ("echo Welcome; exit 3", "Welcome", "fails: exit status: 3"),
            ("echo refused >&2; false", "", "fails: refused"),
        ] {
            let said = result(command, expected, PATIENCE).await;
            assert!(said.ends_with(end), "{command}: {said}");
        }
    }

    #[tokio::test]
    async fn a_command_that_is_given_up_leaves_no_process() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let command = format!("bash -c 'sleep 600 >/dev/tcp/127.0.0.1/{port}' & wait");
        let (mut of_child, _) = tokio::select! {
            said = result(&command, "", PATIENCE) => panic!("{said}"),
            accepted = listener.accept() => accepted.unwrap(),
        };
        let closed = tokio::time::timeout(PATIENCE, of_child.read_u8()).await;
        assert!(closed.unwrap().is_err());
    }

    #[tokio::test]
    async fn a_url_passes_by_its_status_and_its_text() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/login?key=secret", listener.local_addr().unwrap());
        for (status, body, expected, end) in [
            (200, "<h1>Welcome</h1>", "Welcome", "passes its test"),
            (302, "", "", "passes its test"),
            (302, "", "Welcome", "follows no redirect"),
            (200, "No database", "Welcome", "lacks \"Welcome\""),
            (503, "Welcome", "Welcome", "returns 503 Service Unavailable"),
        ] {
            let serve = async {
                let (mut client, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(client.read_u8().await.unwrap());
                }
                let response = format!("HTTP/1.0 {status} Any\r\n\r\n{body}");
                client.write_all(response.as_bytes()).await.unwrap();
            };
            let (said, ()) = tokio::join!(result(&url, expected, PATIENCE), serve);
            assert!(said.ends_with(end) && !said.contains("secret"), "{said}");
        }
    }
}
