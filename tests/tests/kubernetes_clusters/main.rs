//! Clusters of `mesoraft kubernetes create`, with stock programs from a mirror on loopback.

mod addons;
mod local;
mod day_two;
mod failures;
mod loaded;
mod rejections;
mod side_by_side;
