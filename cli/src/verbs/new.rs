//! `skcli module new`: a module from a template. Only `--install` needs the daemon.

use super::apply::{self, NewModule};
use crate::args::module::New;
use crate::connection::DaemonClient;
use crate::failure::Failure;
use crate::output::Output;
use crate::render::{json, template as text};
use crate::safekit::typed;
use api::plan::{Line, Plan};
use module::template::{ALL, Family, Filling, Template, TemplateError, vm};
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

pub(super) async fn new(args: &New, daemon: &DaemonClient, output: &Output) -> Result<u8, Failure> {
    if args.list {
        return output.answer(|| json::templates(ALL), || text::list(ALL));
    }
    let filling = filling(args)?;
    let mut files = filling
        .files()
        .map_err(|error| refusal(&error, &filling, args))?;
    if !args.install {
        use_guest(&mut files, filling.module);
    }
    let directory = args.output.as_deref().unwrap_or(Path::new(filling.module));
    // A run with --install that was cut off has left this very module.
    let is_written = args.install && holds(directory, &files);
    if !is_written && fs::symlink_metadata(directory).is_ok() {
        return Err(Failure::usage(
            format!(
                "{} already exists, and was not changed",
                directory.display()
            ),
            format!("{} -o ANOTHER-DIRECTORY", typed(&filling.command(&[]))),
        ));
    }
    let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
    let step = text::step(directory, &names);
    if args.dry_run && !args.install {
        let plan = Plan::from_iter([step, Line::no_risk()]).printed();
        return output.planned(&plan);
    }
    if !args.dry_run && !is_written {
        write(directory, &files).map_err(Failure::io("write", directory))?;
    }
    if args.install {
        let plan = Plan::from_iter((!is_written).then_some(step)).printed();
        let new = NewModule {
            filling: &filling,
            servers: &args.servers,
            dry_run: args.dry_run.then_some(plan),
        };
        return apply::install(new, daemon, output).await;
    }
    let next = [
        filling.preparation(Family::local()),
        install(filling.module, directory),
    ];
    output.answer(
        || json::made(directory, &names, &next),
        || text::made(directory, &names, &next),
    )
}

/// Gives a module of the template `vm` its `<guest>`, if its directory has a libvirt domain.
fn use_guest(files: &mut Vec<(&str, String)>, module: &str) {
    if let Some((_, text)) = files.iter_mut().find(|it| it.0 == module::CONFIGURATION)
        && let Some(converted) = vm::with_guest(text, module)
        && let Ok((configuration, _)) = module::Configuration::parse(&converted)
        && configuration
            .rfs
            .directories
            .first()
            .is_some_and(|it| it.join(vm::DEFINITION).exists())
    {
        *text = converted;
        files.retain(|it| !vm::SCRIPTS.contains(&it.0));
    }
}

fn filling(args: &New) -> Result<Filling<'_>, Failure> {
    let Some(name) = &args.template else {
        return Err(see_list(format!(
            "--template is missing: one of {}",
            Template::names()
        )));
    };
    let short = [("UNIT", &args.unit), ("DIR", &args.dir)].into_iter();
    let short = short.chain([("AGENT", &args.agent)]);
    let short = short.filter_map(|(word, value)| Some((word.to_owned(), value.clone()?)));
    Ok(Filling {
        template: Template::named(name).map_err(|error| see_list(error.to_string()))?,
        module: args.module().map_or("", String::as_str),
        set: args.set.iter().cloned().chain(short).collect(),
    })
}

/// When words are missing, the next command is the one that was typed, with examples for them.
fn refusal(error: &TemplateError, filling: &Filling<'_>, args: &New) -> Failure {
    let TemplateError::Missing { words, .. } = error else {
        return see_list(error.to_string());
    };
    let mut command = filling.command(words);
    if let Some(output) = &args.output {
        command.extend(["-o".to_owned(), output.display().to_string()]);
    }
    Failure::usage(error.to_string(), typed(&command))
}

fn see_list(what: String) -> Failure {
    Failure::usage(what, "skcli module new --list")
}

fn install(module: &str, directory: &Path) -> String {
    let mut command = ["module", "install", &directory.display().to_string()]
        .map(str::to_owned)
        .to_vec();
    if directory != Path::new(module) {
        command.extend(["-m".to_owned(), module.to_owned()]);
    }
    typed(&command)
}

fn holds(directory: &Path, files: &[(&str, String)]) -> bool {
    let mut files = files.iter();
    files.all(|(name, text)| fs::read_to_string(directory.join(name)).is_ok_and(|it| it == *text))
}

/// Writes the module into a new directory, whole or not at all.
fn write(directory: &Path, files: &[(&str, String)]) -> io::Result<()> {
    fs::create_dir(directory)?;
    let written = files
        .iter()
        .try_for_each(|(name, text)| write_file(&directory.join(name), text));
    if written.is_err() {
        // The caller reports the first error; a second one, of the removal, would not help.
        let _ = fs::remove_dir_all(directory);
    }
    written
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let mode = if text.starts_with("#!") { 0o777 } else { 0o666 };
    crate::platform::create_new(path, mode)?.write_all(text.as_bytes())
}
