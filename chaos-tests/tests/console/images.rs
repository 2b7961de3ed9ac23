//! The pages about images, and the routes that they show.

mod artifacts;
mod changes;
mod find;
mod hostile;
mod imported;
mod many_tags;
mod routes;
mod shop;
mod team;
