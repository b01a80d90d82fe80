//! The function with which the apply role takes other roles' views out of a migration's way.
//!
//! Only a view's owner may drop it and create it again. The administrator therefore leaves a
//! SECURITY DEFINER function, which serves all streams of a database. A script that cannot create
//! it only warns, because a membership in the views' owners does as well.

use walbraid_schemas::sql::quote::identifier;
use walbraid_subscriber::local_views::{DESCRIBE_ROUTINE, DESCRIBE_VIEW, RUN_STEP, VIEWS_SCHEMA};

use super::definer::DefinerFunction;
use crate::servers::script::dollar_quote;

pub(super) const FUNCTION: DefinerFunction = DefinerFunction {
    schema: VIEWS_SCHEMA,
    name: "run_step",
    types: "text, oid",
};

/// The caller must not decide how a definition is printed and read.
const SETTINGS: &str = "SET standard_conforming_strings = on SET array_nulls = on
SET DateStyle = ISO SET IntervalStyle = postgres SET extra_float_digits = 3
SET client_min_messages = warning ";

const REFUSAL: &str =
    "RAISE WARNING 'did not create the function that keeps local views in a migration: %', SQLERRM
        USING HINT = 'Make the role in subscriber.url a member of the owners of such views.';";

/// A statement that creates the function and lets `role` call it.
pub(super) fn create_function(role: &str) -> String {
    let variables = format!(
        "DECLARE view_description text := {};\nroutine_description text := {};\n",
        dollar_quote(&DESCRIBE_VIEW),
        dollar_quote(&DESCRIBE_ROUTINE)
    );
    let parameters = "step text, view_id oid";
    let definition = FUNCTION.define(parameters, SETTINGS, &variables, RUN_STEP.trim_end());
    format!(
        "-- The consumer calls this function to drop a local view that prevents a migration, and\n\
         -- to create it again.\n{}",
        FUNCTION.create(&definition, &identifier(role), "true", REFUSAL)
    )
}
