//! The files of a topology's modules, and the commands that install and start them.

use super::{Kind, Module, Topology};
use std::path::{Path, PathBuf};

const START: &str = include_str!("start.sh");
const STOP: &str = "#!/bin/sh\n# The web server has nothing to save, and Sidekick ends what the start script left running.\n";

/// A command waits for its result for so many seconds, which is enough for an emulated processor.
const WAIT_S: &str = "120";

/// One file of a module's directory.
#[derive(Debug, Clone)]
pub struct PackageFile {
    /// Relative to that directory. Files in `bin/` are executable.
    pub path: &'static str,
    /// Its content.
    pub text: String,
}

/// One call of `skcli`, which returns when its result is there.
#[derive(Debug, Clone)]
pub struct Step {
    /// The member on which it runs.
    pub server: String,
    /// Without the name of the program.
    pub arguments: Vec<String>,
}

impl Topology {
    /// The files of a module, for servers that keep their replicated directories below `data`.
    pub fn package(&self, module: &Module, data: &Path) -> Vec<PackageFile> {
        let (service, start, stop) = match module.kind {
            Kind::Mirror => (mirror(module, data), "bin/start_prim", "bin/stop_prim"),
            Kind::Farm => (farm(module), "bin/start_both", "bin/stop_both"),
        };
        let (port, checkers) = (module.port, self.checkers(module));
        let configuration = format!(
            r#"<safe>
{service}
    <user><var name="PORT" value="{port}"/></user>
{checkers}  </service>
</safe>
"#
        );
        let files = [
            ("conf/userconfig.xml", configuration),
            (start, START.to_owned()),
            (stop, STOP.to_owned()),
        ];
        files.map(|(path, text)| PackageFile { path, text }).into()
    }

    fn checkers(&self, module: &Module) -> String {
        let needed = self
            .modules
            .iter()
            .filter(|other| module.depends_on.contains(&other.name));
        let checkers: Vec<String> = needed
            .map(|other| {
                format!(
                    r#"      <module name="{}"><to addr="{}"/></module>"#,
                    other.name,
                    other.address()
                )
            })
            .collect();
        if checkers.is_empty() {
            return String::new();
        }
        format!("    <check>\n{}\n    </check>\n", checkers.join("\n"))
    }
}

impl Module {
    /// The replicated directory of a mirror. It must exist on both servers before the first step.
    pub fn directory(&self, data: &Path) -> Option<PathBuf> {
        (self.kind == Kind::Mirror).then(|| data.join(&self.name))
    }

    /// The commands that install and start it. All run on [`Module::first_server`], which has its files in `package`.
    pub fn steps(&self, package: &Path) -> Vec<Step> {
        let first = self.first_server();
        let step = |verb: &str, rest: &[&str]| Step {
            server: first.to_owned(),
            arguments: ["module", verb, "-m", &self.name]
                .iter()
                .chain(rest)
                .map(|word| (*word).to_owned())
                .collect(),
        };
        let (package, servers) = (package.to_string_lossy(), self.servers.join(","));
        let mut steps = vec![step("install", &[&package, "--servers", &servers])];
        match self.kind {
            Kind::Farm => steps.push(step("start", &["--all", "--wait", WAIT_S])),
            Kind::Mirror => {
                steps.push(step("prim", &["--wait", WAIT_S]));
                let others = self.servers.iter().filter(|server| *server != first);
                steps.extend(
                    others.map(|other| step("second", &["--server", other, "--wait", WAIT_S])),
                );
            }
        }
        steps
    }
}

fn mirror(module: &Module, data: &Path) -> String {
    format!(
        r#"  <service mode="mirror" defaultprim="{home}">
    <vip><interface_list><interface><real_interface>
      <virtual_addr addr="{address}"/>
    </real_interface></interface></interface_list></vip>
    <rfs async="none"><replicated dir="{directory}"/></rfs>"#,
        home = module.home.as_deref().unwrap_or("alone"),
        address = module.address(),
        directory = data.join(&module.name).display(),
    )
}

fn farm(module: &Module) -> String {
    format!(
        r#"  <service mode="farm">
    <vip>
      <interface_list><interface><virtual_interface type="vmac_directed">
        <virtual_addr addr="{address}"/>
      </virtual_interface></interface></interface_list>
      <loadbalancing_list><group name="clients">
        <rule port="{port}" proto="tcp" filter="on_port"/>
      </group></loadbalancing_list>
    </vip>"#,
        address = module.address(),
        port = module.port,
    )
}
