//! Who may read and change which part of a leadership's state.
//!
//! A handler borrows only the parts that it lists here. It can use the handlers above it that name it, and never the
//! [`Leadership`], which routes each input and coordinates what concerns several handlers.

use super::frameworks::metrics::Counters;
use super::offers::reoffers::Reoffers;
use super::operations::delivery::state::Deliveries;
use super::operations::providers::state::ProviderReports;
use super::*;

macro_rules! handler {
    ($(#[$doc:meta])* $name:ident from $method:ident of $($user:ty),+; reads $reads:tt writes $writes:tt) => {
        handler!(@type $(#[$doc])* $name $reads $writes);
        $(impl $user { handler!(@method $name $method $reads $writes); })+
    };
    (@type $(#[$doc:meta])* $name:ident { $($read:ident: $r:ty),* } { $($written:ident: $w:ty),* }) => {
        $(#[$doc])*
        pub(crate) struct $name<'a> { $(pub(super) $read: &'a $r,)* $(pub(super) $written: &'a mut $w,)* }
    };
    (@method $name:ident $method:ident { $($read:ident: $r:ty),* } {}) => {
        pub(crate) fn $method(&self) -> $name<'_> { $name { $($read: &self.$read,)* } }
    };
    (@method $name:ident $method:ident { $($read:ident: $r:ty),* } { $($written:ident: $w:ty),* }) => {
        pub(crate) fn $method(&mut self) -> $name<'_> { $name { $($read: &self.$read,)* $($written: &mut self.$written,)* } }
    };
}

handler! {
    /// Sends messages to agents and drivers.
    Messenger from messenger of Leadership, OfferHandler<'_>, FrameworkHandler<'_>, AgentHandler<'_>, UnconfirmedHandler<'_>;
    reads { context: Arc<Context>, registry: Registry, frameworks: Frameworks, agents: Agents, senders: Senders,
        names: Names }
    writes {}
}

handler! {
    /// Sends events to frameworks.
    EventSender from events of Leadership, OfferHandler<'_>, FrameworkHandler<'_>;
    reads { context: Arc<Context>, registry: Registry }
    writes { frameworks: Frameworks, framework_counters: Counters, timers: Timers }
}

handler! {
    /// Submits commands to the log.
    Proposer from proposer of Leadership, RemovalHandler<'_>, FrameworkHandler<'_>, AgentHandler<'_>, UnconfirmedHandler<'_>;
    reads { context: Arc<Context>, registry: Registry }
    writes { proposals: Proposals }
}

handler! {
    /// Marks agents unreachable, within the rate limits.
    RemovalHandler from removals of Leadership, AgentHandler<'_>, UnconfirmedHandler<'_>;
    reads { context: Arc<Context>, registry: Registry, outage: Outage }
    writes { agents: Agents, proposals: Proposals, timers: Timers }
}

handler! {
    /// Makes offers and takes them back.
    OfferHandler from offering of Leadership, FrameworkHandler<'_>, AgentHandler<'_>;
    reads { context: Arc<Context>, tenure: Tenure, registry: Registry, agents: Agents, senders: Senders, names: Names }
    writes { frameworks: Frameworks, allocator: Allocator, offers: Offers, inverse_offers: InverseOffers,
        reoffers: Reoffers, framework_counters: Counters, roll_call: RollCall, timers: Timers }
}

handler! {
    /// Connects, disconnects and times out frameworks, and answers their reconciliations.
    FrameworkHandler from framework_handler of Leadership;
    reads { context: Arc<Context>, tenure: Tenure, registry: Registry, agents: Agents, senders: Senders, names: Names,
        launches: Launches, outage: Outage }
    writes { frameworks: Frameworks, allocator: Allocator, offers: Offers, inverse_offers: InverseOffers,
        reoffers: Reoffers, framework_counters: Counters, proposals: Proposals, roll_call: RollCall, timers: Timers }
}

handler! {
    /// Connects, pings and disconnects agents.
    AgentHandler from agent_handler of Leadership;
    reads { context: Arc<Context>, tenure: Tenure, registry: Registry, senders: Senders, names: Names, outage: Outage }
    writes { frameworks: Frameworks, agents: Agents, allocator: Allocator, offers: Offers,
        inverse_offers: InverseOffers, reoffers: Reoffers, provider_reports: ProviderReports,
        framework_counters: Counters, proposals: Proposals, roll_call: RollCall, timers: Timers }
}

handler! {
    /// Follows up on the requests that agents have not confirmed.
    UnconfirmedHandler from confirmations of Leadership;
    reads { context: Arc<Context>, registry: Registry, frameworks: Frameworks, senders: Senders, names: Names,
        deliveries: Deliveries, outage: Outage }
    writes { agents: Agents, unconfirmed: Unconfirmed, proposals: Proposals, timers: Timers }
}
