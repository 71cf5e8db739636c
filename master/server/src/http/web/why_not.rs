//! The allocator's reasons, as far as the reader may see them.

use pages::view::Explanation;

use super::query::{Format, Query};
use super::scene::visible_framework;
use super::{Web, refusal};
use crate::actor::reply::Answer;
use crate::explain::{self, Question};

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
    let is_hidden = |id: &str| visible_framework(registry, query, &id.into()).is_none();
    let offers = match question.framework.as_deref() {
        Some(id) if is_hidden(id) => return Err(refused(explain::Error::UnknownFramework(id.to_owned()))),
        Some(id) => Some(
            explain::framework_offers(&web.context, &id.into(), &query.rights)
                .await
                .map_err(refused)?,
        ),
        None => None,
    };
    let found = explain::why_not(&web.context, &question, &query.rights)
        .await
        .map_err(refused)?;
    if !query.rights.sees_role(&found.role) {
        return Err(refusal(403, "The ACLs do not let you see this role."));
    }
    Ok(Some(Explanation { offers, ..found }))
}
