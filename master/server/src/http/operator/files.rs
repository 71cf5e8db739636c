//! `/files/*`, LIST_FILES and READ_FILE: the log of this master, if it was told where that is written.
//!
//! Answered by every replica itself. Files have names of their own (`/master/log`), so that nothing else can be read.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use authorization::Action;
use libprocess::{HttpRequest, HttpResponse};
use proto::v1::master::{Call, Response, response};
use serde_json::json;

use crate::actor::Context;
use crate::http::shared::answer::{json as json_answer, parameters};
use crate::http::shared::caller::{Caller, forbidden};

/// The name of the log.
const LOG: &str = "/master/log";

/// Longest part read in one go: 16 pages, as in Mesos.
const READ_BYTES_MAX: u64 = 16 * 4_096;

/// What the older endpoints do, by path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    Browse,
    Read,
    Download,
    Debug,
}

impl Endpoint {
    /// All of them with their paths.
    pub(crate) const ALL: [(&'static str, Endpoint); 4] = [
        ("/files/browse", Endpoint::Browse),
        ("/files/read", Endpoint::Read),
        ("/files/download", Endpoint::Download),
        ("/files/debug", Endpoint::Debug),
    ];
}

/// A part of a file, and the file's size.
struct Part {
    size: u64,
    data: Vec<u8>,
}

/// The real path behind a name.
fn resolve<'c>(context: &'c Context, name: &str) -> Option<&'c Path> {
    let log = context.config.external_log_file.as_deref();
    log.filter(|_| name.trim_end_matches('/') == LOG)
}

async fn read(context: &Context, path: PathBuf, offset: u64, length: u64) -> io::Result<Part> {
    let part = move || {
        let mut file = File::open(path)?;
        let size = file.metadata()?.len();
        file.seek(SeekFrom::Start(offset))?;
        let mut data = Vec::new();
        file.take(length.min(READ_BYTES_MAX)).read_to_end(&mut data)?;
        Ok(Part { size, data })
    };
    context.seams.blocking.run(part).await?
}

/// Mesos refuses files without the usual text, except for downloads.
fn forbidden_file() -> HttpResponse {
    HttpResponse::with_body(403, "text/plain; charset=utf-8", "")
}

fn failed(error: &io::Error) -> HttpResponse {
    HttpResponse::text(500, format!("Failed to read the log: {error}.\n"))
}

/// The older endpoints.
pub(crate) async fn endpoint(
    context: &Context,
    caller: &Caller,
    endpoint: Endpoint,
    request: &HttpRequest,
) -> HttpResponse {
    let parameters = parameters(request);
    if endpoint == Endpoint::Debug {
        let log = context.config.external_log_file.as_ref();
        let files: std::collections::BTreeMap<&str, &PathBuf> = log.map(|path| (LOG, path)).into_iter().collect();
        return json_answer(&parameters, &files);
    }
    let Some(name) = parameters.get("path").filter(|name| !name.is_empty()) else {
        return HttpResponse::text(400, "Expecting 'path=value' in query.\n");
    };
    let wanted = match wanted(&parameters) {
        Ok(wanted) => wanted,
        Err(problem) if endpoint == Endpoint::Read => return HttpResponse::text(400, problem),
        Err(_) => Wanted::Size,
    };
    let Some(path) = resolve(context, name).map(Path::to_path_buf) else {
        return match endpoint {
            Endpoint::Download => HttpResponse::status(404),
            _ => HttpResponse::new(404),
        };
    };
    if !caller.may(Action::AccessMesosLogs) {
        return match endpoint {
            Endpoint::Download => forbidden(),
            _ => forbidden_file(),
        };
    }
    match endpoint {
        // The log is a file: there is nothing below it.
        Endpoint::Browse | Endpoint::Debug => json_answer(&parameters, &json!([])),
        Endpoint::Download => download(context, path).await.unwrap_or_else(|error| failed(&error)),
        Endpoint::Read => {
            let (offset, length) = match wanted {
                Wanted::Size => (0, 0),
                Wanted::Part { offset, length } => (offset, length),
            };
            match read(context, path, offset, length).await {
                Ok(part) => {
                    let offset = if wanted == Wanted::Size { part.size } else { offset };
                    let data = String::from_utf8_lossy(&part.data);
                    json_answer(&parameters, &json!({"offset": offset, "data": data}))
                }
                Err(error) => failed(&error),
            }
        }
    }
}

/// What `/files/read` is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wanted {
    /// How long the file is: an offset of -1, or none.
    Size,
    Part {
        offset: u64,
        length: u64,
    },
}

fn wanted(parameters: &crate::http::shared::answer::Parameters) -> Result<Wanted, String> {
    let number = |name: &str| match parameters.get(name) {
        None => Ok(-1),
        Some(text) => text
            .parse::<i64>()
            .map_err(|_| format!("Failed to parse {name}: Failed to convert '{text}' to number.\n")),
    };
    let offset = number("offset")?;
    if offset < -1 {
        return Err(format!("Negative offset provided: {offset}.\n"));
    }
    let length = u64::try_from(number("length")?).unwrap_or(READ_BYTES_MAX);
    Ok(u64::try_from(offset).map_or(Wanted::Size, |offset| Wanted::Part { offset, length }))
}

async fn download(context: &Context, path: PathBuf) -> io::Result<HttpResponse> {
    let open = move || {
        HttpResponse::download(
            File::open(&path)?,
            &path.file_name().unwrap_or_default().to_string_lossy(),
        )
    };
    context.seams.blocking.run(open).await?
}

/// LIST_FILES or READ_FILE. Errors: the answer.
pub(crate) async fn call(context: &Context, caller: &Caller, call: Call) -> Result<Response, HttpResponse> {
    let answer = |kind: response::Type| Response {
        r#type: Some(kind.into()),
        ..Response::default()
    };
    let real = |name: &str| match resolve(context, name) {
        Some(path) if caller.may(Action::AccessMesosLogs) => Ok(path.to_path_buf()),
        Some(_) => Err(forbidden_file()),
        None => Err(HttpResponse::new(404)),
    };
    if let Some(asked) = call.read_file {
        let length = asked.length.unwrap_or(READ_BYTES_MAX);
        let part = read(context, real(&asked.path)?, asked.offset, length)
            .await
            .map_err(|error| failed(&error))?;
        return Ok(Response {
            read_file: Some(response::ReadFile {
                size: part.size,
                data: part.data.into(),
            }),
            ..answer(response::Type::ReadFile)
        });
    }
    real(&call.list_files.unwrap_or_default().path)?;
    Ok(Response {
        list_files: Some(response::ListFiles::default()),
        ..answer(response::Type::ListFiles)
    })
}

#[cfg(test)]
mod tests {
    use libprocess::percent::decode_query;

    use super::*;

    #[test]
    fn offset_and_length_are_checked_with_the_texts_of_mesos() {
        let asked = |query: &str| wanted(&decode_query(query).unwrap());
        for (query, text) in [
            ("offset=x", "Failed to parse offset: Failed to convert 'x' to number.\n"),
            ("offset=-2", "Negative offset provided: -2.\n"),
            ("length=x", "Failed to parse length: Failed to convert 'x' to number.\n"),
        ] {
            assert_eq!(asked(query), Err(text.to_owned()));
        }
        assert_eq!(asked(""), Ok(Wanted::Size));
        let part = |offset, length| Ok(Wanted::Part { offset, length });
        assert_eq!(asked("offset=3&length=-1"), part(3, READ_BYTES_MAX));
        assert_eq!(asked("offset=0&length=9"), part(0, 9));
    }
}
