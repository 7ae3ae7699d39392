//! Brings the modules of a topology up in a lab of namespaces.

use super::Cluster;
use crate::topology::{Module, Topology};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

impl Cluster {
    /// Writes the directory of a module, and makes its replicated directory on its servers.
    ///
    /// # Errors
    /// The directories of the lab cannot be written.
    pub fn write_module(&self, topology: &Topology, module: &Module) -> anyhow::Result<PathBuf> {
        let copies = module
            .servers
            .iter()
            .filter_map(|server| module.directory(&self.lab.data_below(server)));
        for directory in copies {
            fs::create_dir_all(directory)?;
        }
        let package = self
            .lab
            .site()
            .directory()
            .join("packages")
            .join(&module.name);
        for folder in ["conf", "bin"] {
            fs::create_dir_all(package.join(folder))?;
        }
        for file in topology.package(module, &self.lab.data_path()) {
            let path = package.join(file.path);
            fs::write(&path, file.text)?;
            if file.path.starts_with("bin/") {
                fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
            }
        }
        Ok(package)
    }

    /// Installs a written module, and returns when it runs on all its servers.
    ///
    /// # Errors
    /// A command failed.
    pub fn start_module(&self, module: &Module, package: &Path) -> anyhow::Result<()> {
        for step in module.steps(package) {
            let arguments: Vec<&str> = step.arguments.iter().map(String::as_str).collect();
            self.skcli(&step.server)?.run(&arguments)?;
        }
        Ok(())
    }
}
