//! A client of the Confluent schema registry API, for the subjects of one topic.

mod addresses;
mod client;
mod config;
mod fault;
mod transport;

pub use client::RegistryClient;
pub use config::RegistryConfig;
