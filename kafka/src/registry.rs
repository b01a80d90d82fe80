//! A client of the Confluent schema registry API, for the subjects of one topic.

mod client;
mod fault;
mod options;
mod transport;

pub use client::{RegistryClient, Subjects};
pub use options::RegistryOptions;
