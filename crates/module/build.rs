//! Builds the templates of new modules into the library: every file below `modules/`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

fn main() -> io::Result<()> {
    let modules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../modules");
    let mut code = String::from("&[\n");
    for template in sorted(&modules)? {
        let mut files = String::new();
        for folder in sorted(&template)? {
            for file in sorted(&folder)? {
                let name = file.strip_prefix(&template).map_err(io::Error::other)?;
                files.push_str(&format!("({name:?}, include_str!({file:?})), "));
            }
        }
        let name = template.file_name().unwrap_or_default();
        code.push_str(&format!(
            "Template {{ name: {name:?}, files: &[{files}] }},\n"
        ));
    }
    code.push_str("]\n");
    println!("cargo::rerun-if-changed={}", modules.display());
    let out = std::env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?;
    fs::write(Path::new(&out).join("templates.rs"), code)
}

fn sorted(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = entries.collect::<io::Result<Vec<PathBuf>>>()?;
    paths.sort();
    Ok(paths)
}
