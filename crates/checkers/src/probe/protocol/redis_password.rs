//! Redis tells that it refuses writes only after a login. The password comes from its settings, and is sent only to this server.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const DIRECTORIES: [&str; 2] = ["/etc/redis", "/etc/valkey"];
const DEFAULT_PORT: &str = "6379";
const SETTINGS_BYTES_MAX: u64 = 1 << 20;
const ACCEPTED: &[u8] = b"+OK\r\n";

/// The response to `PING` after a login. `None` if the password is unknown or wrong.
pub(super) async fn ping(to: SocketAddr) -> Option<Vec<u8>> {
    if !to.ip().is_loopback() && !host_net::own_addresses().ok()?.contains(&to.ip()) {
        return None;
    }
    let search = tokio::task::spawn_blocking(move || {
        let entries = DIRECTORIES
            .into_iter()
            .flat_map(fs::read_dir)
            .flatten()
            .flatten();
        let files = entries.map(|entry| entry.path());
        let mut files = files.filter(|file| {
            file.extension()
                .is_some_and(|extension| extension == "conf")
        });
        files.find_map(|file| password_in(&read(&file)?, to.port()))
    });
    // An inline command has the quoting of the configuration file.
    let request = format!("AUTH {}\r\nPING\r\nQUIT\r\n", search.await.ok()??);
    let (mut stream, mut response) = (TcpStream::connect(to).await.ok()?, Vec::new());
    stream.write_all(request.as_bytes()).await.ok()?;
    stream.take(1024).read_to_end(&mut response).await.ok()?;
    response.strip_prefix(ACCEPTED).map(<[u8]>::to_vec)
}

/// Redis owns that directory, so a link or a FIFO there must not hold up the daemon.
fn read(path: &Path) -> Option<String> {
    let mut options = fs::OpenOptions::new();
    let file = options
        .read(true)
        .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
        .open(path);
    std::io::read_to_string(std::io::Read::take(file.ok()?, SETTINGS_BYTES_MAX)).ok()
}

/// The value of `requirepass`, with its quotes, if `settings` are those of the server at `port`.
fn password_in(settings: &str, port: u16) -> Option<String> {
    let value = |wanted: &str| {
        let mut directives = settings
            .lines()
            .filter_map(|line| line.trim().split_once(char::is_whitespace));
        let last = directives.rfind(|(name, _)| name.eq_ignore_ascii_case(wanted));
        last.map(|(_, value)| value.trim())
    };
    let is_its_own = value("port").unwrap_or(DEFAULT_PORT) == port.to_string();
    value("requirepass")
        .filter(|_| is_its_own)
        .map(str::to_owned)
}

#[test]
fn only_the_password_of_that_port_is_used() {
    let settings = "# requirepass foobared\r\nport 6380\r\nrequirepass old\r\n  RequirePass\t\"two words\"\r\n";
    assert_eq!(
        password_in(settings, 6380).as_deref(),
        Some("\"two words\"")
    );
    assert_eq!(password_in(settings, 6379), None);
    assert_eq!(password_in("requirepass key", 6379).as_deref(), Some("key"));
}
