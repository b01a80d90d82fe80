//! Streams and copies that read the publisher's standby.

mod commands;
mod reads;
