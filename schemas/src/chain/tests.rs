//! The chain's hazards as scripted topics, with the verdict expected for each record.

mod mirrored;
mod restored;
mod script;
mod stories;
