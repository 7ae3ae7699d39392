//! The verbs of `skcli module` that work on files of this server and need no daemon.

use crate::args::module::{Check, Pack};
use crate::failure::{CHECK_MODULE, Failure};
use crate::output::Output;
use crate::package;
use crate::render::check::{Checked, Packed};
use crate::render::{check as text, json};
use module::Configuration;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub(super) fn check(args: &Check, output: &Output) -> Result<u8, Failure> {
    let file = &args.file;
    let is_configuration = !file.is_dir()
        && file
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("xml"));
    let checked = if is_configuration {
        check_configuration(file)?
    } else {
        let package = package::check(file, &package::read(file)?)?;
        Checked {
            file: package::configuration_of(file),
            configuration: package.configuration().clone(),
            notices: package.notices().to_vec(),
            scripts: Some(package.scripts().map(str::to_owned).collect()),
        }
    };
    output.answer(
        || json::checked(file, &checked),
        || text::checked(file, &checked),
    )
}

fn check_configuration(file: &Path) -> Result<Checked, Failure> {
    let (configuration, notices) =
        Configuration::read(&package::read_file(file)?).map_err(|errors| {
            Failure::Configuration {
                file: file.to_owned(),
                errors,
                check: CHECK_MODULE,
            }
        })?;
    Ok(Checked {
        file: file.to_owned(),
        configuration,
        notices,
        scripts: None,
    })
}

pub(super) fn pack(args: &Pack, output: &Output) -> Result<u8, Failure> {
    let directory = &args.directory;
    if !directory.is_dir() {
        return Err(Failure::usage(
            format!("{} is not a directory", directory.display()),
            "",
        ));
    }
    let bytes = package::read(directory)?;
    let hash = package::check(directory, &bytes)?.hash();
    let file = match &args.output {
        Some(file) => file.clone(),
        None => PathBuf::from(format!("{}.safe", package::module_name_of(directory)?)),
    };
    let packed = Packed {
        file: &file,
        bytes: bytes.len(),
        hash: &hash,
    };
    if args.dry_run {
        let plan = text::pack_plan(&packed, file.exists());
        return output.planned(&plan);
    }
    write(&file, &bytes).map_err(Failure::io("write", &file))?;
    output.answer(|| json::packed(&packed), || text::packed(&packed))
}

/// Writes a new file beside `to` and renames it, so that `to` never holds half a package.
fn write(to: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut name = to
        .file_name()
        .map(ToOwned::to_owned)
        .ok_or(io::ErrorKind::InvalidInput)?;
    name.push(format!(".{}.new", std::process::id()));
    let new = to.with_file_name(name);
    let written = File::create_new(&new)
        .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    let renamed = written.and_then(|()| fs::rename(&new, to));
    if renamed.is_err() {
        // The caller reports the first error; a second one, of the removal, would not help.
        let _ = fs::remove_file(&new);
    }
    renamed
}
