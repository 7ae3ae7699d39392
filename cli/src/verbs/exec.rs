//! `skcli module exec`.

use api::v1::ConfigurationRequest;

use crate::args::protect::Exec;
use crate::connection::{DaemonClient, answer};
use crate::failure::Failure;

/// Returns only if the command was not started.
#[cfg_attr(windows, expect(unused, reason = "Windows has no daemon"))]
pub(super) async fn exec(args: &Exec, daemon: &DaemonClient) -> Result<u8, Failure> {
    let module = args.name.get();
    let failure = |what: String| {
        Failure::usage(
            format!("the command was not run: {what}"),
            format!("skcli module exec {module} -- COMMAND    # as root on the primary"),
        )
    };
    let request = ConfigurationRequest {
        module: module.clone(),
        ..Default::default()
    };
    let bytes = answer(0, daemon.module().await?.configuration(request))
        .await?
        .package;
    let package = module::Package::read(&bytes).map_err(|it| failure(it.to_string()))?;
    let (mut words, host_name) = (
        args.command.clone(),
        package.configuration().primary_host_name(),
    );
    #[cfg(unix)]
    if let Some(root) = daemon
        .socket()
        .ancestors()
        .nth(3)
        .filter(|_| daemon.console().is_none())
    {
        use std::os::unix::process::CommandExt as _;
        if package.configuration().is_whole_server() {
            let mut inside = protect::system::runtime::enter(&module)
                .map_err(|error| failure(error.why))?
                .args(&words)
                .into_command();
            let terminal = std::env::var_os("TERM").map(|value| ("TERM", value));
            let source = inside
                .stdin(std::process::Stdio::inherit())
                .envs(terminal)
                .exec();
            return Err(Failure::io("run", "nsenter")(source));
        }
        if let Some(name) = host_name {
            let wrapper =
                protect::host_name::wrapper(root, &module, &name).map_err(|it| failure(it.why))?;
            words.splice(..0, wrapper.into_iter().map(Into::into));
        }
        let source = std::process::Command::new(&words[0])
            .args(&words[1..])
            .exec();
        return Err(Failure::io("run", &words[0])(source));
    }
    Err(failure("it works only on the server itself".to_owned()))
}
