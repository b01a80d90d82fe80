//! What release b9a24964 added to `walbraid_wire`.

const _: () = {
    use std::ops::DerefMut;
    use walbraid_wire::{ServerError, Sql};
    implements! { ServerError; From<&'static tokio_postgres::error::DbError> }
    implements! { Sql; DerefMut }
};
