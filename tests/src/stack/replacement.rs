//! Replaces a test's own PostgreSQL server with a copy of itself, at the same address.

use super::{Keeper, Server, Stack};
use crate::clients::run_module;

impl Stack {
    /// Replaces the server with a promoted standby.
    pub async fn promote_standby(&self, server: Server) {
        self.replace("promote", server, &[]).await;
    }

    /// Upgrades the server with `pg_upgrade`.
    pub async fn upgrade(&self, server: Server, major: u32) {
        self.replace("upgrade", server, &[&major.to_string()]).await;
    }

    async fn replace(&self, action: &str, server: Server, options: &[&str]) {
        let Keeper::Directory(directory) = &self.keeper else {
            panic!("only the servers of `Stack::own` may be replaced");
        };
        let arguments = [action, directory.path().to_str().unwrap(), server.name()];
        run_module("stack.replacement", &[&arguments, options].concat()).await;
    }
}
