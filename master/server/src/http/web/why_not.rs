//! The allocator's reasons, as far as the reader may see them.

use master_core::Timestamp;
use pages::view::{Explanation, Named, OfferRecord, PastOffer, ReasonCount, Verdict};

use super::query::{Format, Query};
use super::scene::{framework_name, visible_framework};
use super::{Web, refusal};
use crate::explain::{self, FrameworkOffers, Question};
use crate::leadership::reply::Answer;

fn refused(error: explain::Error) -> Answer {
    match error {
        explain::Error::Invalid(_) => refusal(400, error.to_string()),
        explain::Error::UnknownFramework(_) => refusal(404, error.to_string()),
        explain::Error::NotLeading => Answer::AskLeader,
    }
}

fn question(query: &Query) -> Result<Question, Answer> {
    let (text, window) = (|name| query.get(name).unwrap_or_default().to_owned(), query.window()?);
    Ok(Question {
        role: text("role"),
        resources: text("resources"),
        attributes: text("attributes"),
        framework: query.get("framework").map(str::to_owned),
        reason: query
            .get("reason")
            .map(str::parse)
            .transpose()
            .map_err(|error| refusal(400, error))?,
        offset: window.offset,
        limit: window.limit,
    })
}

/// `None` for a browser that has not sent the form yet.
pub(super) async fn explanation(web: &Web, query: &Query) -> Result<Option<Explanation>, Answer> {
    if query.parameters.is_empty() && query.format == Format::Html {
        return Ok(None);
    }
    let (question, registry) = (question(query)?, &web.context.published.load_full().registry);
    let named = |id: &str| visible_framework(registry, query, &id.into()).map(framework_name);
    let sees_role = |role: &str| query.rights.sees_role(role);
    let offers = match question.framework.as_deref() {
        Some(id) if named(id).is_none() => return Err(refused(explain::Error::UnknownFramework(id.to_owned()))),
        Some(id) => Some(
            explain::framework_offers(&web.context, &id.into(), &sees_role)
                .await
                .map_err(refused)?,
        ),
        None => None,
    };
    let found = explain::why_not(&web.context, &question, &sees_role)
        .await
        .map_err(refused)?;
    if !sees_role(&found.role) {
        return Err(refusal(403, "The ACLs do not let you see this role."));
    }
    let verdicts = found.agents.into_iter().map(|verdict| Verdict {
        subject: Named {
            id: verdict.agent_id,
            name: verdict.hostname,
        },
        reason: verdict.reason.name().to_owned(),
        text: verdict.detail,
        framework: verdict.framework_id.as_deref().and_then(named),
        until: verdict.until.map(|until| Timestamp::from_seconds_f64(until).0),
    });
    let reasons = found.counts.iter().map(|count| ReasonCount {
        reason: count.reason.name().to_owned(),
        agents: count.agents,
    });
    Ok(Some(Explanation {
        role: found.role,
        resources: question.resources,
        summary: found.summary,
        reasons: reasons.collect(),
        agents: query.window()?.list(found.matching, verdicts),
        offers: offers.map(record),
    }))
}

fn record(offers: FrameworkOffers) -> OfferRecord {
    let recent = offers.recent.into_iter().map(|offer| PastOffer {
        agent: Named {
            id: offer.agent_id,
            name: offer.hostname,
        },
        role: offer.role,
        resources: offer.resources,
        at: Timestamp::from_seconds_f64(offer.at).0,
        outcome: offer.fate.name().to_owned(),
    });
    let filters = offers.filters.into_iter().map(|filter| pages::view::Filter {
        agent: Named {
            id: filter.agent_id,
            name: filter.hostname,
        },
        role: filter.role,
        resources: filter.resources,
        until: Timestamp::from_seconds_f64(filter.until).0,
    });
    OfferRecord {
        offered: offers.offered,
        accepted: offers.accepted,
        declined: offers.declined,
        rescinded: offers.rescinded,
        outstanding: offers.outstanding,
        recent: recent.collect(),
        filter_count: offers.filters_total,
        filters: filters.collect(),
        roles: offers.roles.into_iter().map(|role| (role.role, role.summary)).collect(),
    }
}
