//! `trow export` and `trow import` carry images from one registry to another.

mod archives;
mod conflicts;
mod interrupted;
mod other_programs;
mod refused;
mod round_trip;
mod signatures;
mod sites;
mod two_teams;
mod upstream_names;
