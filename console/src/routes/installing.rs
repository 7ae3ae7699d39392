//! New modules, from a `.safe` file or from a template.

use crate::app::Routes;
use crate::change::Change;
use crate::daemon::{CHANGE_DEADLINE, answer_within};
use crate::extract::{Upload, parameter};
use crate::outcome::{Outcome, option};
use crate::package::{self, Summary};
use crate::problem::Problem;
use api::plan::{Line, Plan};
use api::v1::InstallRequest;
use axum::Json;
use bytes::Bytes;
use http::Uri;
use module::template::{ALL, Family, Filling, Template, TemplateError, Word};
use module::{Package, shell_words};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::task::block_in_place;
use utoipa::ToSchema;
use utoipa_axum::routes;

const WHAT: &str = "the module was not installed";

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(routes!(templates))
        .routes(routes!(install))
}

#[derive(Serialize, ToSchema)]
struct TemplateView {
    name: &'static str,
    /// `mirror`, `farm` or `light`.
    mode: &'static str,
    about: String,
    /// What to run on each server first. `%WORD%` stands for the value of a parameter.
    preparation: String,
    words: Vec<WordView>,
}

#[derive(Serialize, ToSchema)]
struct WordView {
    name: &'static str,
    /// Empty: the parameter is required. `@NAME@` stands for the name of the module.
    default: &'static str,
    meaning: &'static str,
    example: &'static str,
}

/// The templates and their parameters
#[utoipa::path(get, path = "/api/v1/templates", security(("bearer" = ["reader"])),
    responses((status = 200, body = Vec<TemplateView>)))]
async fn templates() -> Json<Vec<TemplateView>> {
    let word = |word: &Word| WordView {
        name: word.name,
        default: word.default,
        meaning: word.meaning,
        example: word.example(),
    };
    let views = ALL.iter().map(|template| TemplateView {
        name: template.name,
        mode: template.mode().word(),
        about: template.about(),
        preparation: template.preparation(Family::local(), |word| format!("%{}%", word.name)),
        words: template.words().iter().map(word).collect(),
    });
    Json(views.collect())
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct FromTemplate {
    template: String,
    #[serde(default)]
    words: BTreeMap<String, String>,
}

/// Installs a `.safe` file, or a template with its parameters
#[utoipa::path(post, path = "/api/v1/modules", security(("bearer" = ["Module/Install"])),
    params(
        ("name" = String, Query),
        ("servers" = Option<String>, Query, description = "Names separated by commas. The default is all servers.")),
    request_body(content((FromTemplate = "application/json"), ("application/zip"))))]
async fn install(change: Change, uri: Uri, upload: Upload) -> Result<Outcome, Problem> {
    let module = parameter(&uri, "name")
        .ok_or_else(|| Problem::invalid(WHAT, "the parameter name is missing"))?;
    let servers = parameter(&uri, "servers").unwrap_or_default();
    let filling = upload
        .is_json()
        .then(|| filling(&module, &upload))
        .transpose()?;
    let package = filling.as_ref().map_or(Ok(upload.bytes), pack)?;
    let summary = {
        let _turn = package::turn().await;
        block_in_place(|| Summary::of(&package))?
    };
    change.require_fresh()?;
    let request = change.person.request(InstallRequest {
        takes_address: false,
        module: module.clone(),
        package,
        servers: servers.split_terminator(',').map(str::to_owned).collect(),
        makes_directories: false,
        dry_run: change.is_dry_run,
        author: change.person.author(),
    });
    let reply = answer_within(CHANGE_DEADLINE, change.app.daemon.module().install(request)).await?;
    let mut lines = if change.is_dry_run {
        reply.typed.unwrap_or_default()
    } else {
        Plan::from_iter([format!("module {module} is installed")])
    };
    lines.extend(reply.notices.iter().map(Line::notice));
    let source = if filling.is_some() {
        &module
    } else {
        "PACKAGE"
    };
    let command = [
        vec!["module", "install", source, "-m", &module],
        option("--servers", &servers),
    ];
    let mut outcome = Outcome::of_lines(lines, change.is_dry_run, &command.concat());
    if let (Outcome::Plan(plan), Some(filling)) = (&mut outcome, &filling) {
        plan.command = format!(
            "skcli {} && {}",
            shell_words(&filling.command(&[])),
            plan.command
        );
    }
    Ok(summary.add_to(outcome))
}

fn filling<'a>(module: &'a str, upload: &Upload) -> Result<Filling<'a>, Problem> {
    let FromTemplate { template, words } = upload.json()?;
    Ok(Filling {
        template: Template::named(&template)?,
        module,
        set: words.into_iter().collect(),
    })
}

fn pack(filling: &Filling<'_>) -> Result<Bytes, Problem> {
    let files = filling.files()?;
    let files = files.iter().map(|(path, text)| (*path, text.as_bytes()));
    Ok(Package::pack_files(&files.collect())?.into())
}

impl From<TemplateError> for Problem {
    fn from(error: TemplateError) -> Problem {
        Problem::invalid(WHAT, error.to_string()).next("skcli module new --list")
    }
}
