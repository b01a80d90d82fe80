//! The tables `walbraid.lanes` and `walbraid.progress`: each lane's owner, state and position.

pub mod bundle;
pub mod copies;
pub mod layout;
pub mod peers;
pub mod progress;
pub mod recovery;
pub mod relocation;
pub mod sessions;
pub mod state;
pub mod status;
pub mod stops;
