//! The answer to somebody who forgot the `s` of `https`.

use crate::app::App;
use std::io;
use std::net::SocketAddr;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

const HEAD_BYTES_MAX: u64 = 8 << 10;

pub(super) async fn answer(stream: &mut TcpStream, app: &App) -> io::Result<()> {
    let local = stream.local_addr()?;
    let mut host = SocketAddr::new(local.ip().to_canonical(), local.port()).to_string();
    let mut lines = BufReader::new((&mut *stream).take(HEAD_BYTES_MAX)).lines();
    let first = lines.next_line().await?.unwrap_or_default();
    while let Some(line) = lines.next_line().await?.filter(|line| !line.is_empty()) {
        host = host_in(&line).unwrap_or(host);
    }
    let advice = format!("this port speaks HTTPS: https://{host}/");
    let (head, text) = if app.setup.now().key_pem.is_empty() {
        // Without the daemon there is no certificate, so only this answer can say why.
        (
            "503 Service Unavailable".to_owned(),
            app.daemon.absence().await.to_string(),
        )
    } else if first.starts_with("GET / ") {
        (
            format!("307 Temporary Redirect\r\nlocation: https://{host}/"),
            advice,
        )
    } else {
        // A script would follow a redirect, and go on sending its token in the clear. A balancer would take it for "ready".
        ("400 Bad Request".to_owned(), advice)
    };
    let response =
        format!("HTTP/1.1 {head}\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n{text}\n");
    stream.write_all(response.as_bytes()).await
}

fn host_in(line: &str) -> Option<String> {
    let (name, host) = line.split_once(": ")?;
    let is_plain = host
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c));
    (name.eq_ignore_ascii_case("host") && is_plain).then(|| host.to_owned())
}
