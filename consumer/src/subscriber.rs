//! Connections to the subscriber: sessions, origins, the fence, locks and the catalog.

pub(crate) mod catalog;
pub(crate) mod encoding;
pub(crate) mod fence;
pub(crate) mod flush;
pub(crate) mod holder;
pub(crate) mod locks;
pub(crate) mod origin;
pub(crate) mod session;
pub(crate) mod side_session;
pub(crate) mod target;
