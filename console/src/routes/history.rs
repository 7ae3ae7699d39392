//! Who did what, as JSON or for a spreadsheet.

use crate::answers::turn_for;
use crate::app::{App, Routes};
use crate::extract::{header, number, parameter};
use crate::history;
use crate::login::person::Person;
use crate::problem::Problem;
use crate::text::{utc, visible};
use api::console::v1::{Event, HistoryReply, HistoryRequest};
use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, Uri};
use std::sync::Arc;
use utoipa_axum::routes;

const EVENTS_DEFAULT: u64 = 100;
const EVENTS_MAX: u64 = 10_000;

pub(super) fn routes() -> Routes {
    Routes::default().routes(routes!(events))
}

/// Events and logins, newest first; `Accept: text/csv` exports them
#[utoipa::path(get, path = "/api/v1/events", security(("bearer" = ["Observer/History"])),
    params(
        ("module" = Option<String>, Query),
        ("author" = Option<String>, Query, description = "A part of the author."),
        ("kind" = Option<String>, Query),
        ("before" = Option<u64>, Query, description = "The `line` of the last event of the previous page."),
        ("limit" = Option<u32>, Query, description = "At most 10,000. The default is 100, for CSV 10,000.")),
    responses((status = 200, content((HistoryReply = "application/json"), (String = "text/csv")))))]
async fn events(
    State(app): State<Arc<App>>,
    person: Person,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let is_export = header(&headers, "accept").is_some_and(|accept| accept.contains("text/csv"));
    let usual = if is_export {
        EVENTS_MAX
    } else {
        EVENTS_DEFAULT
    };
    let request = HistoryRequest {
        module: parameter(&uri, "module").unwrap_or_default(),
        author: parameter(&uri, "author").unwrap_or_default(),
        kind: parameter(&uri, "kind").unwrap_or_default(),
        before: number(&uri, "before", u64::MAX)?.unwrap_or(0),
        limit: number(&uri, "limit", EVENTS_MAX)?.unwrap_or(usual) as u32,
        without_refused_logins: false,
    };
    let _turn = turn_for(request.limit.into()).await;
    let history = history::read(&app.daemon, Some(&person), request, 0).await?;
    if !is_export {
        return Ok(Json(history).into_response());
    }
    let headers = [
        ("content-type", "text/csv; charset=utf-8"),
        (
            "content-disposition",
            "attachment; filename=\"history.csv\"",
        ),
    ];
    Ok((headers, csv(&history)).into_response())
}

/// RFC 4180. Excel needs the byte order mark to read it as UTF-8.
fn csv(history: &HistoryReply) -> String {
    let mut csv = String::from("\u{feff}id,at,kind,module,epoch,text,author,evidence,cause\r\n");
    csv.extend(history.events.iter().map(row));
    if !history.damage.is_empty() {
        csv += &format!(",,history_damaged,,,{},,,\r\n", cell(&history.damage));
    }
    csv
}

fn row(event: &Event) -> String {
    let Event {
        id, epoch, cause, ..
    } = event;
    let at = utc(event.at_unix_ms);
    let [kind, module, text, author, evidence] = [
        &event.kind,
        &event.module,
        &event.text,
        &event.author,
        &event.evidence,
    ]
    .map(|text| cell(text));
    format!("{id},{at},{kind},{module},{epoch},{text},{author},{evidence},{cause}\r\n")
}

/// An apostrophe disarms a formula. That also holds behind a semicolon, where a French spreadsheet begins a new cell.
pub(super) fn cell(text: &str) -> String {
    let parts = text.split(';').map(|part| {
        let begin = part.trim_start_matches(|c: char| c.is_whitespace() || c == '"');
        let guard = if begin.starts_with(['=', '+', '-', '@']) {
            "'"
        } else {
            ""
        };
        format!("{guard}{}", visible(part).replace('"', "\"\""))
    });
    format!("\"{}\"", parts.collect::<Vec<_>>().join(";"))
}

#[cfg(test)]
mod tests {
    use super::cell;

    #[test]
    fn a_cell_is_text_and_never_a_formula() {
        assert_eq!(cell("a \"b\", c-d"), r#""a ""b"", c-d""#);
        assert_eq!(cell("=1+1"), r#""'=1+1""#);
        assert_eq!(cell("a; @b"), r#""a;' @b""#);
        assert!(!cell("a\r\n\u{1b}[1m\u{202e}").contains(['\r', '\n', '\u{1b}', '\u{202e}']));
    }
}
