//! Drives the engine through its entry point, as the consumer does.

use walbraid_apply::engine::Engine;
use walbraid_apply::protocol::action::Action;
use walbraid_apply::protocol::event::Event;

/// The actions for one event.
pub(crate) fn handle(engine: &mut Engine, now_ms: u64, event: Event) -> Vec<Action> {
    let mut actions = Vec::new();
    engine.handle(now_ms, event, &mut actions);
    actions
}
