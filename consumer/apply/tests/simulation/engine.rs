//! Drives the engine through its entry point, as the consumer does.

use walbraid_apply::protocol::action::Action;
use walbraid_apply::engine::{Engine, Input, Output};

/// The actions for one input. The simulations neither detect conflicts nor merge again.
pub(crate) fn handle(engine: &mut Engine, now_ms: u64, input: impl Into<Input>) -> Vec<Action> {
    let mut outputs = Vec::new();
    engine.handle(now_ms, input.into(), &mut outputs);
    let action = |output| match output {
        Output::Action(action) => action,
        other => panic!("unexpected output: {other:?}"),
    };
    outputs.into_iter().map(action).collect()
}
