//! Who may read and change which part of a leadership's state.
//!
//! A handler borrows only the parts that it lists here. It can use the handlers above it that name it, and never the
//! [`Leadership`].

use super::*;

/// The type of each field of [`Leadership`] that a handler can borrow, under the field's name.
#[expect(non_camel_case_types, reason = "the macro finds a type by the name of its field")]
mod part {
    use super::*;

    pub(crate) type context = Arc<Context>;
    pub(crate) type tenure = Tenure;
    pub(crate) type registry = Registry;
    pub(crate) type applied_index = u64;
    pub(crate) type frameworks = Frameworks;
    pub(crate) type agents = Agents;
    pub(crate) type outage = Outage;
    pub(crate) type sessions = Sessions;
    pub(crate) type senders = Senders;
    pub(crate) type checked_credentials = Option<(Arc<crate::security::authentication::Known>, u128)>;
    pub(crate) type rejections = RecurringBy<IpAddr>;
    pub(crate) type names = Names;
    pub(crate) type throttle = Throttle<Throttled>;
    pub(crate) type allocator = Allocator;
    pub(crate) type offers = Offers;
    pub(crate) type inverse_offers = InverseOffers;
    pub(crate) type reoffers = super::offers::reoffers::Reoffers;
    pub(crate) type launches = Launches;
    pub(crate) type remainders = Remainders;
    pub(crate) type unconfirmed = Unconfirmed;
    pub(crate) type deliveries = super::operations::delivery::state::Deliveries;
    pub(crate) type executor_messages = super::launches::executor_messages::Queues;
    pub(crate) type displaced_offers = super::offers::accept::replay::DisplacedOffers;
    pub(crate) type provider_reports = super::operations::providers::state::ProviderReports;
    pub(crate) type framework_counters = super::frameworks::metrics::Counters;
    pub(crate) type whitelist = Option<crate::config::whitelist::Hostnames>;
    pub(crate) type starvation_cursor = Option<FrameworkId>;
    pub(crate) type proposals = Proposals;
    pub(crate) type roll_call = RollCall;
    pub(crate) type claims = Claims;
    pub(crate) type timers = Timers;
}

macro_rules! handler {
    ($(#[$doc:meta])* $name:ident from $method:ident $(of $($user:ident),+)?; reads $reads:tt writes $writes:tt) => {
        handler!(@type $(#[$doc])* $name $reads $writes);
        #[allow(dead_code, reason = "the routing does not need every handler")]
        impl Leadership { handler!(@method $name $method $reads $writes); }
        $($(impl $user<'_> { handler!(@method $name $method $reads $writes); })+)?
    };
    (@type $(#[$doc:meta])* $name:ident { $($read:ident),* } { $($written:ident),* }) => {
        $(#[$doc])*
        pub(crate) struct $name<'a> {
            $(pub(super) $read: &'a part::$read,)*
            $(pub(super) $written: &'a mut part::$written,)*
        }
    };
    (@method $name:ident $method:ident { $($read:ident),* } {}) => {
        pub(crate) fn $method(&self) -> $name<'_> { $name { $($read: &self.$read,)* } }
    };
    (@method $name:ident $method:ident { $($read:ident),* } { $($written:ident),* }) => {
        pub(crate) fn $method(&mut self) -> $name<'_> {
            $name { $($read: &self.$read,)* $($written: &mut self.$written,)* }
        }
    };
}

handler! {
    /// Sends messages to agents and drivers, and decodes theirs.
    Messenger from messenger of UnregisteredHandler, Gate, OfferHandler, FrameworkHandler, AgentHandler,
        UnconfirmedHandler, ThrottleHandler, OutageHandler, RevocationHandler, OperationHandler, LaunchHandler,
        RegistrationHandler;
    reads { context, registry, frameworks, agents, senders, names }
    writes {}
}

handler! {
    /// Decides what a peer has proved and may do.
    Authorizer from authorizer of FrameworkHandler, RevocationHandler, OperationHandler, LaunchHandler,
        RegistrationHandler;
    reads { context, registry, frameworks, sessions, senders }
    writes {}
}

handler! {
    /// Copies what readers need.
    View from view;
    reads { context, tenure, registry, applied_index, frameworks, agents, outage, throttle, allocator, offers,
        inverse_offers, unconfirmed, deliveries, framework_counters, proposals }
    writes {}
}

handler! {
    /// Sends events to frameworks.
    EventSender from events of OfferHandler, FrameworkHandler, ThrottleHandler, OperationHandler, LaunchHandler,
        AcceptHandler;
    reads { context, registry }
    writes { frameworks, framework_counters, timers }
}

handler! {
    /// Submits commands and reads to the log.
    Proposer from proposer of RemovalHandler, FrameworkHandler, AgentHandler, UnconfirmedHandler, SettingsHandler,
        OperationHandler, LaunchHandler, AcceptHandler, RegistrationHandler;
    reads { context, registry }
    writes { proposals }
}

handler! {
    /// Asks the allocator why something is not offered.
    Explainer from explainer;
    reads { context, tenure, frameworks, offers }
    writes { allocator, starvation_cursor }
}

handler! {
    /// Keeps track of the agents that respond but do not register.
    UnregisteredHandler from unregistered of Gate, RevocationHandler, RegistrationHandler;
    reads { context, tenure, registry, frameworks, senders, names, roll_call }
    writes { agents }
}

handler! {
    /// Authenticates libprocess peers, and checks the sender of each message.
    Gate from gate;
    reads { context, tenure, registry, frameworks, names, roll_call }
    writes { agents, sessions, senders, rejections, timers }
}

handler! {
    /// Checks that a message about an agent comes from it.
    AgentCheck from agent_check of OperationHandler, LaunchHandler, RegistrationHandler;
    reads { context, agents, senders }
    writes { rejections }
}

handler! {
    /// Marks agents unreachable, within the rate limits.
    RemovalHandler from removals of AgentHandler, UnconfirmedHandler;
    reads { context, tenure, registry, outage, roll_call }
    writes { agents, proposals, timers }
}

handler! {
    /// Makes offers and takes them back.
    OfferHandler from offering of FrameworkHandler, AgentHandler, SettingsHandler, OperationHandler, LaunchHandler,
        AcceptHandler;
    reads { context, tenure, registry, agents, senders, names }
    writes { frameworks, allocator, offers, inverse_offers, reoffers, framework_counters, timers }
}

handler! {
    /// Subscribes, disconnects and removes frameworks, and answers their reconciliations.
    FrameworkHandler from framework_handler of ThrottleHandler, OutageHandler, RevocationHandler, OperationHandler,
        LaunchHandler, RegistrationHandler;
    reads { context, tenure, registry, agents, outage, sessions, senders, names, launches }
    writes { frameworks, allocator, offers, inverse_offers, reoffers, framework_counters, proposals, roll_call,
        timers }
}

handler! {
    /// Connects, pings and disconnects agents.
    AgentHandler from agent_handler of RevocationHandler, SettingsHandler, OperationHandler, LaunchHandler,
        RegistrationHandler;
    reads { context, tenure, registry, outage, senders, names }
    writes { frameworks, agents, allocator, offers, inverse_offers, reoffers, provider_reports, framework_counters,
        proposals, roll_call, timers }
}

handler! {
    /// Follows up on the requests that agents have not confirmed.
    UnconfirmedHandler from confirmations of OperationHandler, LaunchHandler, RegistrationHandler;
    reads { context, tenure, registry, frameworks, outage, senders, names, deliveries, roll_call }
    writes { agents, unconfirmed, proposals, timers }
}

handler! {
    /// Applies `--rate_limits` to drivers.
    ThrottleHandler from throttling;
    reads { context, tenure, registry, agents, outage, sessions, senders, names, launches }
    writes { frameworks, throttle, allocator, offers, inverse_offers, reoffers, framework_counters, proposals,
        roll_call, timers }
}

handler! {
    /// Suspends removals while the masters seem to be cut off.
    OutageHandler from outage_handler;
    reads { context, tenure, registry, sessions, senders, names, launches }
    writes { frameworks, agents, outage, allocator, offers, inverse_offers, reoffers, framework_counters, proposals,
        roll_call, timers }
}

handler! {
    /// Ends the sessions of peers whose secrets were removed.
    RevocationHandler from revocation;
    reads { context, tenure, registry, outage, sessions, names, launches }
    writes { frameworks, agents, senders, checked_credentials, allocator, offers, inverse_offers, reoffers,
        provider_reports, framework_counters, proposals, roll_call, timers }
}

handler! {
    /// Follows quotas, weights and the flags of the allocation policy.
    SettingsHandler from settings;
    reads { context, tenure, registry, outage, senders, names }
    writes { frameworks, agents, allocator, offers, inverse_offers, reoffers, provider_reports, framework_counters,
        whitelist, proposals, roll_call, timers }
}

handler! {
    /// Proposes and delivers reservations, volumes and the operations of resource providers.
    OperationHandler from operation_handler of AcceptHandler, RegistrationHandler;
    reads { context, tenure, registry, outage, sessions, senders, names, launches }
    writes { frameworks, agents, rejections, allocator, offers, inverse_offers, reoffers, remainders, unconfirmed,
        deliveries, provider_reports, framework_counters, proposals, roll_call, timers }
}

handler! {
    /// Launches and kills tasks, and takes their updates.
    LaunchHandler from launch_handler of AcceptHandler, RegistrationHandler;
    reads { context, tenure, registry, outage, sessions, senders, names, deliveries }
    writes { frameworks, agents, rejections, allocator, offers, inverse_offers, reoffers, launches, unconfirmed,
        executor_messages, provider_reports, framework_counters, proposals, roll_call, timers }
}

handler! {
    /// Turns the offers of an ACCEPT into launches and operations.
    AcceptHandler from accept_handler;
    reads { context, tenure, registry, outage, sessions, senders, names }
    writes { frameworks, agents, rejections, allocator, offers, inverse_offers, reoffers, launches, remainders,
        unconfirmed, deliveries, executor_messages, displaced_offers, provider_reports, framework_counters, proposals,
        roll_call, timers }
}

handler! {
    /// Registers and reregisters agents.
    RegistrationHandler from registration;
    reads { context, tenure, registry, outage, sessions, senders, names }
    writes { frameworks, agents, rejections, allocator, offers, inverse_offers, reoffers, launches, remainders,
        unconfirmed, deliveries, executor_messages, provider_reports, framework_counters, proposals, roll_call,
        claims, timers }
}
