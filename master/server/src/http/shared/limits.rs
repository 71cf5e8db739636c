//! The limits of the endpoints that predate the v1 API. These parse their bodies themselves, to keep the error messages of
//! Mesos, so a body is checked here first.

use libprocess::HttpResponse;
use libprocess::percent::decode_query;
use proto::json::JsonMessage;
use proto::limits::{ENTRIES_MAX, Lease, Rejection, at_most};
use proto::v1::Resource;

use crate::actor::Context;

/// Bytes of a JSON body. Error messages repeat the whole body.
const JSON_BYTES_MAX: usize = 16 << 20;
/// Bytes of a form with resources.
const RESOURCES_FORM_BYTES_MAX: usize = 1 << 20;
/// Bytes of any other form.
const FORM_BYTES_MAX: usize = 64 << 10;

/// The response to a request that was not decoded.
pub(crate) fn rejected(rejection: Rejection) -> HttpResponse {
    HttpResponse::text(rejection.status(), rejection.to_string())
}

/// Checks a body that holds a `T`, or a list of at most `entries_max`.
pub(crate) fn check_json<T: JsonMessage + Default>(
    context: &Context,
    body: &[u8],
    entries_max: usize,
) -> Result<Lease, HttpResponse> {
    at_most("The body", body.len(), "bytes", JSON_BYTES_MAX).map_err(rejected)?;
    let mut lease = context.decoding.lease(body);
    lease.check_json::<T>(body, entries_max).map_err(rejected)?;
    Ok(lease)
}

/// Checks a form whose parameters are lists of resources in JSON.
pub(crate) fn check_resources_form(context: &Context, body: &[u8]) -> Result<Lease, HttpResponse> {
    at_most("The form", body.len(), "bytes", RESOURCES_FORM_BYTES_MAX).map_err(rejected)?;
    let mut lease = context.decoding.lease(body);
    // The endpoint reports a malformed form.
    for value in decode_query(&String::from_utf8_lossy(body))
        .unwrap_or_default()
        .values()
    {
        let checked = lease.check_json::<Resource>(value.as_bytes(), ENTRIES_MAX);
        checked.map_err(rejected)?;
    }
    Ok(lease)
}

/// Checks a form of plain values.
pub(crate) fn check_form(body: &[u8]) -> Result<(), Rejection> {
    at_most("The form", body.len(), "bytes", FORM_BYTES_MAX)
}
