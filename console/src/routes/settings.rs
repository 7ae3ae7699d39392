//! The configuration and the scripts of an installed module, and their earlier versions.

use crate::app::{App, Routes};
use crate::change::Change;
use crate::daemon::{CHANGE_DEADLINE, answer, answer_within};
use crate::extract::{Upload, header, number, parameter};
use crate::login::person::Person;
use crate::outcome::Outcome;
use crate::package::{self, Summary, edited};
use crate::problem::Problem;
use api::v1::{ConfigurationReply, ConfigurationRequest, ConfigurationVersion, ConfigureRequest};
use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{HeaderMap, Uri};
use module::{CONFIGURATION, Connection, Package, text_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::block_in_place;
use utoipa::ToSchema;
use utoipa_axum::routes;

const WHAT: &str = "the configuration was not changed";
/// Of all scripts in an answer. Those that do not fit are only named.
const TEXT_BYTES_MAX: usize = 512 << 10;

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(settings, put_settings))
        .routes(routes!(module_connection))
}

#[derive(Serialize, ToSchema)]
struct Settings {
    /// Of this package, for `?replaces=`.
    hash: String,
    /// Texts by their paths, such as `conf/userconfig.xml`.
    files: BTreeMap<String, String>,
    /// The paths of files that are too large, or not text.
    other_files: Vec<String>,
    /// The newest first. That one is active.
    versions: Vec<ConfigurationVersion>,
}

impl Settings {
    fn of(reply: ConfigurationReply) -> Result<Settings, Problem> {
        let package = Package::read(&reply.package)?;
        let (mut files, mut other_files) = (BTreeMap::new(), Vec::new());
        let mut room = TEXT_BYTES_MAX;
        for (path, content) in package.files() {
            let fits = content.len() <= room || path == CONFIGURATION;
            match fits.then_some(content).and_then(text_of) {
                Some(text) => {
                    room = room.saturating_sub(content.len());
                    files.insert(path.to_owned(), text.into_owned());
                }
                None => other_files.push(path.to_owned()),
            }
        }
        Ok(Settings {
            hash: hex::encode(package.hash()),
            files,
            other_files,
            versions: reply.versions,
        })
    }
}

/// The files of a module; `Accept: application/zip` exports its `.safe`
#[utoipa::path(get, path = "/api/v1/modules/{module}/settings", security(("bearer" = ["Module/Configuration"])),
    params(("version" = Option<u64>, Query, description = "The default is the current version.")),
    responses((status = 200, content((Settings = "application/json"), ("application/zip")))))]
async fn settings(
    State(app): State<Arc<App>>,
    person: Person,
    Path(module): Path<String>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let version = number(&uri, "version", u64::MAX)?.unwrap_or(0);
    let _turn = package::turn().await;
    let reply = fetch(&app, &person, &module, version).await?;
    if header(&headers, "accept") == Some("application/zip") {
        let disposition = format!("attachment; filename=\"{module}.safe\"");
        let headers = [
            ("content-type", "application/zip"),
            ("content-disposition", &disposition),
        ];
        return Ok((headers, reply.package).into_response());
    }
    Ok(Json(block_in_place(|| Settings::of(reply))?).into_response())
}

/// Connection details from the package. The password itself never passes through the console.
#[derive(Serialize, ToSchema)]
struct ModuleConnection {
    /// The virtual addresses, or their names.
    addresses: Vec<String>,
    port: Option<u16>,
    user: Option<String>,
    /// On the primary.
    password_file: Option<String>,
    /// Those of `<systemd>`.
    units: Vec<String>,
    /// Those of `<compose>`.
    projects: Vec<String>,
    /// Whether it has `<system>`.
    is_whole_server: bool,
}

/// How clients connect: address, port, and where the password is
#[utoipa::path(get, path = "/api/v1/modules/{module}/connection", security(("bearer" = ["Module/Configuration"])),
    responses((status = 200, body = ModuleConnection)))]
async fn module_connection(
    State(app): State<Arc<App>>,
    person: Person,
    Path(module): Path<String>,
) -> Result<Json<ModuleConnection>, Problem> {
    let _turn = package::turn().await;
    let reply = fetch(&app, &person, &module, 0).await?;
    let package = block_in_place(|| Package::read(&reply.package))?;
    let told = Connection::of(&package);
    Ok(Json(ModuleConnection {
        units: package.configuration().units.names.clone(),
        projects: package
            .configuration()
            .compose
            .iter()
            .flat_map(|it| it.projects.clone())
            .collect(),
        is_whole_server: package.configuration().is_whole_server(),
        addresses: told.addresses,
        port: told.port,
        user: told.user,
        password_file: told.password_file.map(|path| path.display().to_string()),
    }))
}

async fn fetch(
    app: &App,
    person: &Person,
    module: &str,
    version: u64,
) -> Result<ConfigurationReply, Problem> {
    let request = person.request(ConfigurationRequest {
        module: module.to_owned(),
        version,
    });
    answer(app.daemon.module().configuration(request)).await
}

/// Either files or a version.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct NewSettings {
    /// New texts by their paths. Null removes a file, and files that are not named stay.
    files: Option<BTreeMap<String, Option<String>>>,
    /// An earlier version to apply again.
    version: u64,
}

/// Replaces `userconfig.xml`, some files or the `.safe`, or restores a version
#[utoipa::path(put, path = "/api/v1/modules/{module}/settings", security(("bearer" = ["Module/Configure"])),
    params(("replaces" = Option<String>, Query, description = "The expected hash of the current package. A mismatch returns 412.")),
    request_body(content((NewSettings = "application/json"), ("application/xml"), ("application/zip"))))]
async fn put_settings(
    change: Change,
    Path(module): Path<String>,
    uri: Uri,
    upload: Upload,
) -> Result<Outcome, Problem> {
    let Change { app, person, .. } = &change;
    change.check_epoch(&module)?;
    let NewSettings { files, version } = if upload.is_json() {
        upload.json()?
    } else {
        NewSettings::default()
    };
    if upload.is_json() && files.is_some() == (version != 0) {
        return Err(Problem::invalid(WHAT, "give either files or a version"));
    }
    let turn = package::turn().await;
    let old = fetch(app, person, &module, 0).await?;
    let package = match version {
        0 => block_in_place(|| sent_package(&old.package, upload, files))?,
        version => fetch(app, person, &module, version).await?.package,
    };
    let (before, after) = block_in_place(|| (Summary::of(&old.package), Summary::of(&package)));
    drop(turn);
    let summary = after?.since(&before?);
    // The configuration counts too, because a variable such as BASH_ENV runs code.
    if package != old.package {
        change.require_fresh()?;
    }
    // Without a hash, a change that came in between would be undone in silence.
    let read = old
        .versions
        .first()
        .map(|newest| newest.package_hash.clone());
    drop(old);
    let seen = parameter(&uri, "replaces").filter(|hash| !hash.is_empty());
    let request = person.request(ConfigureRequest {
        module: module.clone(),
        package,
        version: 0,
        dry_run: change.is_dry_run,
        author: person.author(),
        replaces_hash: seen.or(read).unwrap_or_default(),
    });
    let reply = answer_within(CHANGE_DEADLINE, app.daemon.module().configure(request)).await?;
    let source = if version == 0 {
        "PACKAGE".to_owned()
    } else {
        format!("--restore={version}")
    };
    let command = ["module", "config", &module, &source];
    Ok(summary.add_to(Outcome::new(reply, change.is_dry_run, &command)))
}

fn sent_package(
    old: &Bytes,
    upload: Upload,
    files: Option<BTreeMap<String, Option<String>>>,
) -> Result<Bytes, Problem> {
    match files {
        Some(files) => {
            let edits = files
                .iter()
                .map(|(path, text)| (path.as_str(), text.as_deref().map(str::as_bytes)));
            edited(old, &edits.collect::<Vec<_>>())
        }
        None if upload.media_type.ends_with("/xml") => {
            edited(old, &[(CONFIGURATION, Some(&upload.bytes))])
        }
        None => Ok(upload.bytes),
    }
}
