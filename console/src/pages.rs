//! The files of the page. One hash names them all, so an open tab notices an update.

use crate::crypto::sha256;
use crate::extract::header;
use crate::problem::{Problem, REFUSED};
use api::alerts::Kind;
use arc_swap::ArcSwap;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::{Compression, read::GzEncoder};
use http::{HeaderMap, Method, StatusCode, Uri};
use include_dir::{Dir, include_dir};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

static BUILT_IN: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/web");
const INDEX: &str = "index.html";
/// The hash goes behind this text of the index.
const HASH_PLACE: &str = "name=\"sidekick-page\" content=\"";
const HASH_DIGITS: usize = 16;

type Contents = BTreeMap<PathBuf, Bytes>;

pub(crate) struct Pages {
    /// `--pages`. It is read again whenever a browser loads the index.
    directory: Option<PathBuf>,
    bundle: ArcSwap<Bundle>,
}

struct Bundle {
    hash: String,
    files: BTreeMap<PathBuf, File>,
}

struct File {
    plain: Bytes,
    gzipped: Bytes,
}

impl Pages {
    pub(crate) fn new(directory: Option<PathBuf>) -> io::Result<Pages> {
        let bundle = ArcSwap::from_pointee(Bundle::load(directory.as_deref())?);
        Ok(Pages { directory, bundle })
    }

    pub(crate) fn hash(&self) -> String {
        self.bundle.load().hash.clone()
    }

    fn reload(&self) -> Result<(), Problem> {
        if let Some(directory) = &self.directory {
            let bundle = Bundle::load(Some(directory))
                .map_err(|error| Problem::failed("the page cannot be read", error.to_string()))?;
            self.bundle.store(Arc::new(bundle));
        }
        Ok(())
    }
}

impl Bundle {
    fn load(directory: Option<&Path>) -> io::Result<Bundle> {
        let mut contents = Contents::new();
        match directory {
            Some(directory) => read_directory(directory, Path::new(""), &mut contents)?,
            None => read_built_in(&BUILT_IN, &mut contents),
        }
        contents.retain(|path, _| media_type(path).is_some());
        contents.insert("sentences.fr.js".into(), french_sentences().into());
        Bundle::of(contents)
    }

    fn of(mut contents: Contents) -> io::Result<Bundle> {
        let list: Vec<String> = contents
            .iter()
            .map(|(path, content)| format!("{} {}", sha256(content), path.display()))
            .collect();
        let hash = sha256(list.join("\n").as_bytes())[..HASH_DIGITS].to_owned();
        if let Some(index) = contents.get_mut(Path::new(INDEX)) {
            *index = String::from_utf8_lossy(index)
                .replace(HASH_PLACE, &format!("{HASH_PLACE}{hash}"))
                .into();
        }
        let mut files = BTreeMap::new();
        for (path, plain) in contents {
            let mut gzipped = Vec::new();
            GzEncoder::new(&plain[..], Compression::default()).read_to_end(&mut gzipped)?;
            files.insert(
                path,
                File {
                    plain,
                    gzipped: gzipped.into(),
                },
            );
        }
        Ok(Bundle { hash, files })
    }
}

/// The French column of the table of alerts, as a script. The page uses a capital letter and typographic apostrophes.
fn french_sentences() -> String {
    let entry = |kind: &Kind| {
        let mut letters = kind.french().chars();
        let capital = letters.next().into_iter().flat_map(char::to_uppercase);
        let pattern = String::from_iter(capital.chain(letters));
        (kind.name(), pattern.replace('\'', "’"))
    };
    let patterns = serde_json::Value::from_iter(Kind::ALL.iter().map(entry));
    format!("export const sentences = {patterns};\n")
}

fn read_built_in(directory: &'static Dir<'static>, contents: &mut Contents) {
    contents.extend(
        directory
            .files()
            .map(|file| (file.path().to_owned(), file.contents().into())),
    );
    directory
        .dirs()
        .for_each(|inner| read_built_in(inner, contents));
}

fn read_directory(root: &Path, below: &Path, contents: &mut Contents) -> io::Result<()> {
    for entry in fs::read_dir(root.join(below))? {
        let entry = entry?;
        let (path, kind) = (below.join(entry.file_name()), entry.file_type()?);
        if kind.is_dir() {
            read_directory(root, &path, contents)?;
        } else if kind.is_file() {
            contents.insert(path, fs::read(entry.path())?.into());
        }
    }
    Ok(())
}

/// Other files are not served.
fn media_type(path: &Path) -> Option<&'static str> {
    match path.extension()?.to_str()? {
        "html" => Some("text/html; charset=utf-8"),
        "js" => Some("text/javascript; charset=utf-8"),
        "css" => Some("text/css; charset=utf-8"),
        "txt" => Some("text/plain; charset=utf-8"),
        "svg" => Some("image/svg+xml"),
        _ => None,
    }
}

/// Answers every path that is no route. The path is only a key in memory, and never reaches a file system.
pub(crate) async fn serve(
    State(pages): State<Arc<Pages>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let path = match uri.path().trim_start_matches('/') {
        "" => pages.reload().map(|()| Path::new(INDEX))?,
        path => Path::new(path),
    };
    let bundle = pages.bundle.load();
    let file = bundle
        .files
        .get(path)
        .filter(|_| matches!(method, Method::GET | Method::HEAD));
    let (Some(file), Some(media_type)) = (file, media_type(path)) else {
        let why = format!("there is no {method} {}", uri.path());
        return Err(Problem::unknown(REFUSED, why).next("GET /api/v1/openapi.json"));
    };
    let tag = format!("W/\"{}\"", bundle.hash);
    let common = [
        ("content-type", media_type),
        ("etag", &tag),
        ("cache-control", "no-cache"),
        ("vary", "accept-encoding"),
    ];
    let lists = |name, word| {
        header(&headers, name).is_some_and(|list| list.split(',').any(|each| each.trim() == word))
    };
    Ok(if lists("if-none-match", tag.as_str()) {
        (StatusCode::NOT_MODIFIED, common).into_response()
    } else if lists("accept-encoding", "gzip") {
        (common, [("content-encoding", "gzip")], file.gzipped.clone()).into_response()
    } else {
        (common, file.plain.clone()).into_response()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_gets_the_french_sentences() {
        let bundle = Bundle::load(None).unwrap();
        let script = String::from_utf8_lossy(&bundle.files[Path::new("sentences.fr.js")].plain);
        let entry = r#""upgrade_failed":"La mise à niveau s’est arrêtée à {member} : {detail:en}""#;
        assert!(script.contains(entry), "{script}");
    }

    #[test]
    fn the_index_has_a_hash_that_changes_with_any_file() {
        let bundle = |script: &'static str| {
            let files = [
                (INDEX, r#"<meta name="sidekick-page" content="">"#),
                ("app.js", script),
            ];
            Bundle::of(files.map(|(path, text)| (path.into(), text.into())).into()).unwrap()
        };
        let first = bundle("a");
        assert_ne!(first.hash, bundle("b").hash);
        assert_eq!(
            first.files[Path::new(INDEX)].plain,
            format!(r#"<meta name="sidekick-page" content="{}">"#, first.hash)
        );
    }
}
