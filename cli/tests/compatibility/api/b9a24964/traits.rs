//! The provided methods that release b9a24964 added to public traits.

use walbraid_apply::statement::Statement;
use walbraid_apply::unit::Unit;
use walbraid_apply::worker::Sink;

fn sink<S: Sink>() {
    calls! {
        S::begin_unit(&mut S, &Unit) -> ();
        S::execute_once(&mut S, &Statement) -> ();
    }
}
