//! The agent's `--resources` flag: `cpus:4;mem:4096;disk(web):100;ports:[31000-32000];racks:{a,b}`, or a JSON list.
//!
//! Takes what Mesos agents take (`src/v1/resources.cpp`, `src/common/values.cpp`), and ranges that overlap in either form.

use super::Resources;
use super::validity::{ResourceError, check};
use super::value::Ranges;
use proto::json::Node;
use proto::v1::{self, resource::reservation_info, value};
use std::collections::BTreeMap;

impl Resources {
    /// Parses the `--resources` flag, in its text form or as a JSON list of `Resource`. What names no role is statically
    /// reserved for `default_role` (the `--default_role` flag) unless that is `*`.
    ///
    /// # Errors
    /// The item that could not be read, and why.
    pub fn parse_flag(text: &str, default_role: &str) -> Result<Resources, ResourceError> {
        Resources::from_proto(&parse_flag_items(text, default_role)?)
    }
}

/// The single resources that the `--resources` flag names, those of amount zero included. Each is valid.
///
/// # Errors
/// The item that could not be read or that no agent can have from its start, and why.
pub fn parse_flag_items(text: &str, default_role: &str) -> Result<Vec<v1::Resource>, ResourceError> {
    let mut resources = if text.trim_start().starts_with('[') {
        parse_json(text, default_role)?
    } else {
        let items = flag_items(text).map(|item| parse_item(item, default_role));
        items.collect::<Result<Vec<_>, _>>()?
    };
    let mut types = BTreeMap::new();
    for resource in &mut resources {
        if let Some(ranges) = &mut resource.ranges {
            ranges.range = united(&ranges.range);
        }
        check(resource)?;
        check_static(resource)?;
        if *types.entry(resource.name.clone()).or_insert(resource.r#type) != resource.r#type {
            return Err(ResourceError(format!(
                "resource '{}' has two types: resources with the same name must have the same type",
                resource.name
            )));
        }
    }
    Ok(resources)
}

/// The parts of a flag like `--resources`: separated by `;` or line breaks, except within brackets.
pub fn flag_items(text: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0_usize;
    let separates = move |character: char| {
        match character {
            '[' | '{' => depth += 1,
            ']' | '}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        matches!(character, ';' | '\n') && depth == 0
    };
    text.split(separates).map(str::trim).filter(|item| !item.is_empty())
}

/// The intervals of `[a-b, c-d]`, sorted and united. `None` if it is none, or one ends before it begins.
pub fn parse_ranges(text: &str) -> Option<value::Ranges> {
    let inner = text.strip_prefix('[')?.strip_suffix(']')?;
    let range: Vec<value::Range> = list(inner).map(parse_range).collect::<Option<_>>()?;
    let is_inverted = range.iter().any(|range| range.begin > range.end);
    (!is_inverted).then(|| value::Ranges { range: united(&range) })
}

/// Inverted intervals stay as they are: they are refused with their own sentence.
fn united(ranges: &[value::Range]) -> Vec<value::Range> {
    if ranges.iter().any(|range| range.begin > range.end) {
        return ranges.to_vec();
    }
    let united = Ranges::from_intervals(ranges.iter().map(|range| (range.begin, range.end)));
    let intervals = united.intervals().iter();
    intervals.map(|&(begin, end)| value::Range { begin, end }).collect()
}

/// What only operations make cannot be there from the start.
fn check_static(resource: &v1::Resource) -> Result<(), ResourceError> {
    let is_dynamic = |info: &v1::resource::ReservationInfo| info.r#type() == reservation_info::Type::Dynamic;
    let what = if resource.reservation.is_some() || resource.reservations.iter().any(is_dynamic) {
        "a dynamic reservation"
    } else if resource.revocable.is_some() {
        "revocable"
    } else if resource.disk.as_ref().is_some_and(|disk| disk.persistence.is_some()) {
        "a persistent volume"
    } else {
        return Ok(());
    };
    Err(ResourceError(format!(
        "resource '{}' is {what}, which cannot be declared at agent startup",
        resource.name
    )))
}

#[allow(deprecated)] // The format before refinement is welcome in flags as well.
fn parse_json(text: &str, default_role: &str) -> Result<Vec<v1::Resource>, ResourceError> {
    let bad = |why: String| ResourceError(format!("cannot read resources '{text}': {why}"));
    let Node::List(items) = proto::json::parse(text.as_bytes()).map_err(|error| bad(error.to_string()))? else {
        return Err(bad("expected a JSON list".to_owned()));
    };
    let mut resources = Vec::with_capacity(items.len());
    for item in &items {
        let mut resource: v1::Resource = proto::json::from_node(item).map_err(|error| bad(error.to_string()))?;
        if resource.role.is_none() && resource.reservations.is_empty() && default_role != "*" {
            resource.reservations.push(static_reservation(default_role));
        }
        resources.push(resource);
    }
    Ok(resources)
}

fn static_reservation(role: &str) -> v1::resource::ReservationInfo {
    v1::resource::ReservationInfo {
        role: Some(role.to_owned()),
        r#type: Some(reservation_info::Type::Static.into()),
        ..Default::default()
    }
}

/// Name, role and value of `name:value` or `name(role):value`; a role may hold colons and brackets.
fn split_item(item: &str) -> Result<(&str, Option<&str>, &str), &'static str> {
    let expected = "expected '<name>:<value>'";
    let (name, rest) = item.split_at(item.find(['(', ':']).ok_or(expected)?);
    if let Some(value) = rest.strip_prefix(':') {
        return Ok((name.trim(), None, value.trim()));
    }
    for (at, _) in rest.match_indices(')') {
        if let Some(value) = rest[at + 1..].trim_start().strip_prefix(':') {
            return Ok((name.trim(), Some(rest[1..at].trim()), value.trim()));
        }
    }
    Err(if rest.contains(')') {
        expected
    } else {
        "the role's ')' is missing"
    })
}

fn parse_item(item: &str, default_role: &str) -> Result<v1::Resource, ResourceError> {
    let bad = |why: &str| ResourceError(format!("cannot read resource '{item}': {why}"));
    let (name, role, amount) = split_item(item).map_err(bad)?;
    let role = role.unwrap_or(default_role);
    let mut resource = v1::Resource {
        name: name.to_owned(),
        ..Default::default()
    };
    if role != "*" {
        resource.reservations = vec![static_reservation(role)];
    }
    if amount.starts_with('[') {
        resource.r#type = value::Type::Ranges.into();
        let ranges = parse_ranges(amount);
        resource.ranges = Some(ranges.ok_or_else(|| bad("expected '[<begin>-<end>, …]' with begin <= end"))?);
    } else if let Some(inner) = amount.strip_prefix('{') {
        let inner = inner.strip_suffix('}').ok_or_else(|| bad("the set's '}' is missing"))?;
        resource.r#type = value::Type::Set.into();
        resource.set = Some(value::Set {
            item: list(inner).map(str::to_owned).collect(),
        });
    } else {
        let number = amount.parse().ok().filter(|number: &f64| number.is_finite());
        resource.r#type = value::Type::Scalar.into();
        resource.scalar = Some(value::Scalar {
            value: number.ok_or_else(|| bad("expected a number, '[<begin>-<end>]' or '{<item>,…}'"))?,
        });
    }
    Ok(resource)
}

fn list(inner: &str) -> impl Iterator<Item = &str> {
    inner.split([',', '\n']).map(str::trim).filter(|part| !part.is_empty())
}

fn parse_range(part: &str) -> Option<value::Range> {
    let (begin, end) = part.split_once('-').unwrap_or((part, part));
    Some(value::Range {
        begin: begin.trim().parse().ok()?,
        end: end.trim().parse().ok()?,
    })
}
