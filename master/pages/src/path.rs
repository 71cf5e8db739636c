//! Where the pages are. Ids travel in the query, because frameworks choose them and a path cannot hold every text.

/// What the paths of all pages but the overview begin with.
pub const PREFIX: &str = "/ui";

/// [`Overview`](crate::page::OverviewPage).
pub const OVERVIEW: &str = "/";
/// [`Masters`](crate::view::Masters); answered by the asked master, with or without a leader.
pub const MASTERS: &str = "/ui/masters";
/// [`FailoverHistory`](crate::view::FailoverHistory); answered by the asked master, with or without a leader.
pub const FAILOVERS: &str = "/ui/failovers";
/// A [`List`](crate::view::List) of [`AgentRow`](crate::view::AgentRow); takes `q`, `state`, `offset`, `limit`.
pub const AGENTS: &str = "/ui/agents";
/// [`Agent`](crate::page::AgentPage); takes `id`.
pub const AGENT: &str = "/ui/agent";
/// A [`List`](crate::view::List) of [`FrameworkRow`](crate::view::FrameworkRow); takes `q`, `state`, `offset`, `limit`.
pub const FRAMEWORKS: &str = "/ui/frameworks";
/// [`Framework`](crate::page::FrameworkPage); takes `id`.
pub const FRAMEWORK: &str = "/ui/framework";
/// A [`List`](crate::view::List) of [`TaskRow`](crate::view::TaskRow); takes `q`, `framework`, `agent`, `state`, `sort`, `offset`, `limit`.
pub const TASKS: &str = "/ui/tasks";
/// A [`List`](crate::view::List) of [`TasksByName`](crate::view::TasksByName); takes the filters of [`TASKS`].
pub const TASKS_BY_NAME: &str = "/ui/tasks-by-name";
/// [`Task`](crate::page::TaskPage); takes `framework`, `id`, `launched_at`, `log`.
pub const TASK: &str = "/ui/task";
/// [`Directory`](crate::view::Directory); takes `framework`, `id`, `path`, `offset`, `limit`.
pub const FILES: &str = "/ui/files";
/// [`File`](crate::view::File); takes `framework`, `id`, `path`, `offset`.
pub const FILE: &str = "/ui/file";
/// The bytes of a file; takes `framework`, `id`, `path`, `offset` or `tail`, `follow`.
pub const DOWNLOAD: &str = "/ui/download";
/// [`Roles`](crate::view::Roles).
pub const ROLES: &str = "/ui/roles";
/// [`ExplanationPage`](crate::page::ExplanationPage); takes `role`, `resources`, `attributes`, `framework`, `reason`, `offset`, `limit`.
pub const WHY_NOT: &str = "/ui/why-not";
/// [`Events`](crate::view::Events); takes `q`, `kind`, `limit`.
pub const EVENTS: &str = "/ui/events";
/// [`kubernetes_api::Overview`].
pub const KUBERNETES: &str = kubernetes_api::OVERVIEW_PATH;
/// [`ZkTree`](crate::view::ZkTree); takes `path`, `offset`, `limit`.
pub const ZOOKEEPER: &str = "/ui/zookeeper";
/// A [`List`](crate::view::List) of [`ZkSession`](crate::view::ZkSession); takes `q`, `offset`, `limit`.
pub const ZOOKEEPER_SESSIONS: &str = "/ui/zookeeper-sessions";
/// `GET`: the [`Preview`](crate::view::Preview) of `action`. `POST` of the same parameters as a form carries it out.
pub const ACTION: &str = "/ui/action";
/// The style sheet.
pub const STYLE: &str = "/ui/style.css";
/// The script.
pub const SCRIPT: &str = "/ui/live.js";
/// The icon.
pub const ICON: &str = "/ui/icon.svg";

/// Header of an answer of [`DOWNLOAD`]: where in the file its first byte is.
pub const OFFSET_HEADER: &str = "Mesoraft-Offset";

/// Header by which a program says that it, and no foreign page in a browser, sends a `POST`.
pub const REQUEST_HEADER: &str = "Mesoraft-Request";

/// A query or form body; parameters without a value are left out.
pub fn query(parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(given)
        .finish()
}

/// A path with its [`query`].
pub fn with(path: &str, parameters: &[(&str, &str)]) -> String {
    match query(parameters) {
        query if query.is_empty() => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// `target` as a URL relative to the page at `from`. It stays valid under any path prefix that a reverse proxy adds.
pub fn relative(from: &str, target: &str) -> String {
    let root = match from.matches('/').count() {
        0 | 1 => "./".to_owned(),
        slashes => "../".repeat(slashes - 1),
    };
    root + target.trim_start_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_value_gets_out_of_its_parameter() {
        assert_eq!(
            with(TASKS, &[("q", "a&b;c=#/.. "), ("state", "")]),
            "/ui/tasks?q=a%26b%3Bc%3D%23%2F..+"
        );
        assert_eq!(with(TASKS, &[("q", "")]), TASKS);
    }
}
