//! The table `walbraid.lanes`: each lane's owner, state and position.

pub mod layout;
pub mod reason;
pub mod state;
pub mod status;
