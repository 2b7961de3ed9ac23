//! Tokens of another issuer, through three nodes: keys that change, outages, clocks that differ, and logins.

mod keys;
mod site;
mod tokens;
