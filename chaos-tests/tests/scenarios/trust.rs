//! Minimum release ages, keyless signatures and attestations, on clusters with webhooks.

mod cooldown;
mod fixture;
mod kept_releases;
mod keyless;
mod publishers;
