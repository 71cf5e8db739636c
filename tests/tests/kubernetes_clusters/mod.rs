//! Clusters of `mesoraft kubernetes create`, with stock programs from a mirror on loopback.

mod addons;
mod clients;
mod cold_start;
mod day_two;
mod disasters;
mod failover;
mod failures;
mod ingress;
mod installed;
mod load_balancers;
mod loaded;
mod local;
mod machines;
mod overload;
mod recovery;
mod rejections;
mod runbook;
mod second_year;
mod side_by_side;
mod updates;
mod upkeep;
mod worst_day;
